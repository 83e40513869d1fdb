//! Runs lifecycle hook commands in a container.

use hoist_proto::spec::LifecycleHook;

use crate::container::ContainerHandle;
use crate::exec::RunningExec;
use crate::inner::EngineInner;
use crate::model::ExecSpec;
use crate::{EngineError, Result};

/// The maximum number of bytes reported of a failed hook's output.
const MAX_HOOK_OUTPUT_BYTES: usize = 1024;

impl EngineInner {
    /// Runs the hooks one after the other, up to the first failure.
    pub(crate) async fn run_hooks(
        &self,
        handle: &ContainerHandle,
        hooks: &[LifecycleHook],
        moment: &str,
    ) -> Result<()> {
        for hook in hooks {
            let spec = ExecSpec {
                command: hook.command.clone(),
                env: hook.env.clone(),
                user: hook.user.clone(),
                working_dir: hook.working_dir.clone(),
                privileged: hook.privileged,
                ..ExecSpec::default()
            };
            let (code, output) =
                RunningExec::start(self, handle, &spec, false).await?.finish(MAX_HOOK_OUTPUT_BYTES).await?;
            if code != 0 {
                return Err(EngineError::Conflict(format!(
                    "{moment} hook {:?} exited with code {code}: {}",
                    hook.command.join(" "),
                    output.trim_end()
                )));
            }
        }
        Ok(())
    }
}
