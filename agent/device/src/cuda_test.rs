//! `hoist cuda-test LIBRARY`: copies memory to each visible GPU and back through CUDA's driver API, for
//! `hoist gpu check`. It is a process of its own because a driver may crash or hang.
//!
//! Each line of the output begins with a word: `call` before each call, `version`, `device` with the UUID of a GPU that
//! has passed, and finally `passed`, `failed` or `unavailable`.
#![allow(unsafe_code)] // the driver has only a C interface
#![allow(clippy::print_stdout)] // the output is the result

use std::{
    ffi::{CStr, CString, OsString, c_char, c_int, c_uint, c_void},
    os::unix::ffi::OsStringExt,
    process::ExitCode,
    ptr::{null, null_mut},
};

const RTLD_NOW: c_int = 2;
const TEST_BYTES: usize = 1 << 20;

unsafe extern "C" {
    fn dlopen(path: *const c_char, flags: c_int) -> *mut c_void;
    fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
    fn dlerror() -> *const c_char;
}

#[derive(Debug, thiserror::Error)]
enum CudaError {
    #[error("cannot load the driver's library: {0}")]
    Load(String),
    #[error("the driver's library has no function {0}")]
    NoFunction(&'static str),
    #[error("{function} returned {name} ({code}); see \"dmesg\" and \"nvidia-smi\" on the node")]
    Call { function: &'static str, name: String, code: c_int },
    #[error("the memory that was copied to the GPU came back changed at byte {0}; see \"hoist gpu drain\"")]
    Corrupted(usize),
}

/// Runs the test if this is its command line.
pub fn run_cuda_test_if_invoked(words: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let mut words = words.skip(1);
    words.next().filter(|word| word == "cuda-test")?;
    let path = CString::new(words.next()?.into_vec()).ok()?;

    match CudaDriver::load(&path).and_then(|driver| driver.test_all()) {
        Ok(()) => println!("passed"),
        Err(error @ CudaError::NoFunction(_)) => println!("unavailable {error}"),
        Err(error) => println!("failed {error}"),
    }
    Some(ExitCode::SUCCESS)
}

/// Calls a function of the driver. The types must be those in `cuda.h`, and pointers must be valid for the call.
macro_rules! call {
    ($driver:expr, $name:literal, $($value:expr => $kind:ty),*) => {
        $driver.function($name).and_then(|address| {
            println!("call {}", $name);
            let function = std::mem::transmute::<*mut c_void, unsafe extern "C" fn($($kind),*) -> c_int>(address);
            $driver.check($name, function($($value),*))
        })
    };
}

/// The loaded library, which is never closed.
struct CudaDriver(*mut c_void);

impl CudaDriver {
    fn load(path: &CStr) -> Result<Self, CudaError> {
        println!("call dlopen");
        // SAFETY: the path ends with a zero, and this process exists only to run the library's code.
        let library = unsafe { dlopen(path.as_ptr(), RTLD_NOW) };
        if library.is_null() {
            // SAFETY: right after a failure, `dlerror` returns a string.
            let why = unsafe { CStr::from_ptr(dlerror()) };
            return Err(CudaError::Load(why.to_string_lossy().into_owned()));
        }
        Ok(Self(library))
    }

    fn function(&self, name: &'static str) -> Result<*mut c_void, CudaError> {
        let symbol = format!("{name}\0");
        // SAFETY: the library is open, and the name ends with a zero.
        let address = unsafe { dlsym(self.0, symbol.as_ptr().cast()) };
        if address.is_null() { Err(CudaError::NoFunction(name)) } else { Ok(address) }
    }

    fn check(&self, function: &'static str, code: c_int) -> Result<(), CudaError> {
        if code == 0 {
            return Ok(());
        }
        let name = self.error_name(code).unwrap_or_else(|| "an error".to_owned());
        Err(CudaError::Call { function, name, code })
    }

    fn error_name(&self, code: c_int) -> Option<String> {
        type GetErrorName = unsafe extern "C" fn(c_int, *mut *const c_char) -> c_int;
        let address = self.function("cuGetErrorName").ok()?;
        let mut name = null();

        // SAFETY: this is the function's type. It stores a static string, or null for an unknown code.
        unsafe {
            std::mem::transmute::<*mut c_void, GetErrorName>(address)(code, &raw mut name);
            (!name.is_null()).then(|| CStr::from_ptr(name).to_string_lossy().into_owned())
        }
    }

    fn test_all(&self) -> Result<(), CudaError> {
        let mut version = 0;
        let mut count = 0;

        // SAFETY: the types are those in `cuda.h`, and the pointers refer to local variables.
        unsafe {
            if call!(self, "cuDriverGetVersion", &raw mut version => *mut c_int).is_ok() {
                println!("version {}.{}", version / 1000, version % 1000 / 10);
            }
            call!(self, "cuInit", 0 => c_uint)?;
            call!(self, "cuDeviceGetCount", &raw mut count => *mut c_int)?;
        }
        (0..count).try_for_each(|ordinal| self.test_device(ordinal))
    }

    /// The context and its memory are released when the process exits.
    fn test_device(&self, ordinal: c_int) -> Result<(), CudaError> {
        // A prime period shows blocks that are swapped, and no byte is zero, as in fresh memory.
        let sent: Vec<u8> = (1..=251).cycle().take(TEST_BYTES).collect();
        let mut received = vec![0_u8; TEST_BYTES];
        let mut device = 0;
        let mut uuid = [0_u8; 16];
        let mut context = null_mut();
        let mut memory = 0;

        // SAFETY: the types are those in `cuda.h`. A UUID has 16 bytes, and both buffers have `TEST_BYTES`.
        unsafe {
            call!(self, "cuDeviceGet", &raw mut device => *mut c_int, ordinal => c_int)?;
            // Only the newer function tells the parts of a MIG device apart.
            call!(self, "cuDeviceGetUuid_v2", uuid.as_mut_ptr() => *mut u8, device => c_int)
                .or_else(|_| call!(self, "cuDeviceGetUuid", uuid.as_mut_ptr() => *mut u8, device => c_int))?;
            call!(self, "cuCtxCreate_v2", &raw mut context => *mut *mut c_void, 0 => c_uint, device => c_int)?;
            call!(self, "cuMemAlloc_v2", &raw mut memory => *mut u64, TEST_BYTES => usize)?;
            call!(self, "cuMemcpyHtoD_v2", memory => u64, sent.as_ptr() => *const u8, TEST_BYTES => usize)?;
            call!(self, "cuMemcpyDtoH_v2", received.as_mut_ptr() => *mut u8, memory => u64, TEST_BYTES => usize)?;
        }

        if let Some(at) = sent.iter().zip(&received).position(|(sent, received)| sent != received) {
            return Err(CudaError::Corrupted(at));
        }
        println!("device {:032x}", u128::from_be_bytes(uuid));
        Ok(())
    }
}
