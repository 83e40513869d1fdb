// A stand-in for CUDA's driver API. Its GPUs are the files /dev/nvidiaN, and the variable FAULT makes it misbehave.
#include <glob.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static glob_t gpus;

static int has_fault(const char *name) { return getenv("FAULT") && !strcmp(getenv("FAULT"), name); }

int cuInit(unsigned flags) {
  if (has_fault("hang")) pause();
  glob("/dev/nvidia[0-9]", 0, NULL, &gpus);
  return has_fault("error") ? 803 : 0;
}

int cuGetErrorName(int code, const char **name) { *name = "CUDA_ERROR_SYSTEM_DRIVER_MISMATCH"; return 0; }
int cuDriverGetVersion(int *version) { *version = 12040; return 0; }
int cuDeviceGetCount(int *count) { *count = gpus.gl_pathc; return 0; }
int cuDeviceGet(int *device, int ordinal) { *device = atoi(gpus.gl_pathv[ordinal] + strlen("/dev/nvidia")); return 0; }
int cuDeviceGetUuid(char *uuid, int device) { memset(uuid, 0, 16); uuid[15] = device; return 0; }
int cuCtxCreate_v2(void **context, unsigned flags, int device) { return has_fault("crash") ? raise(SIGKILL) : 0; }
int cuMemAlloc_v2(void **memory, size_t size) { *memory = malloc(size); return 0; }
int cuMemcpyHtoD_v2(void *to, const void *from, size_t size) { memcpy(to, from, size); return 0; }

int cuMemcpyDtoH_v2(char *to, const void *from, size_t size) {
  memcpy(to, from, size);
  to[7] ^= has_fault("corrupt");
  return 0;
}
