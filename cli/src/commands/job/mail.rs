//! `--mail-type` and `--mail-user`.

use hoist_proto::spec::{JobMail, JobMailEvent};

use crate::{args::job::JobFlags, failure::Failure};

/// Returns the events that one of Slurm's words stands for.
pub fn events(word: &str) -> Option<&'static [JobMailEvent]> {
    use JobMailEvent::{Begin, End, Fail, TimeLimit};
    Some(match word.trim().to_ascii_uppercase().as_str() {
        "NONE" => &[],
        "BEGIN" => &[Begin],
        "END" => &[End],
        "FAIL" => &[Fail],
        "TIME_LIMIT" => &[TimeLimit],
        "ALL" => &[Begin, End, Fail],
        _ => return None,
    })
}

/// Returns the mail that the flags ask for.
pub fn from_flags(flags: &JobFlags) -> Result<Option<JobMail>, Failure> {
    let mut mail = JobMail { to: flags.mail_user.clone(), on: Default::default() };
    for word in flags.mail_type.iter().flat_map(|words| words.split(',')) {
        let invalid = || format!("invalid --mail-type {word:?}: expected BEGIN, END, FAIL, TIME_LIMIT, ALL or NONE");
        mail.on.extend(events(word).ok_or_else(|| Failure::usage(invalid()))?);
    }
    Ok((!mail.on.is_empty()).then_some(mail))
}
