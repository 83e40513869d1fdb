//! Who a job's owner is at each start, what they may do, and what they see of others.

use super::GpuLab;
use crate::support::wait_until;

const RULES: &str = "public_queue: true
admins: ['@operators']
users: { '@vision': { devices: 1 } }
";

#[test]
fn queue_follows_changes_of_users_and_groups() {
    let lab = GpuLab::new(RULES);
    lab.root("groupadd operators; groupadd study; groupadd later; gpasswd -a ann study").ok();

    let refusal = lab.ann("sbatch --gpus=2 --wrap true");
    assert!(refusal.code != 0 && refusal.stderr.contains("ann"), "{refusal:?}");
    lab.user("ann", "w1", "SECRET=hidden sbatch -J train --gpus=1 -o hidden.out --wrap 'id -Gn; sleep 600 # hidden'")
        .ok();
    lab.wait_for("grep -o study hidden.out", "study\n");

    others_see_only_an_outline(&lab);
    lost_group_ends_with_the_attempt(&lab);
    owner_cannot_undo_an_admins_hold(&lab);
    owner_stays_the_same_without_an_entry_and_under_a_new_name(&lab);
}

fn others_see_only_an_outline(lab: &GpuLab) {
    let bob = |line: &str| lab.user("bob", "w1", line);
    assert_eq!(bob("squeue -h -o '%i %u %j %T'").ok(), "1 ann train RUNNING\n");
    assert!(bob("hoist gpu ls").ok().contains("job 1 of ann"));

    lab.root("scontrol suspend 1").ok();
    assert_eq!(bob("squeue -h -o %T").ok(), "SUSPENDED\n");
    lab.root("scontrol resume 1").ok();

    let all = bob("squeue --json; hoist job ls --format json; hoist gpu ls --format json").ok();
    assert!(!all.contains("hidden") && !all.contains("/home/ann"), "{all}");
    for line in ["hoist job logs 1", "hoist job show 1", "hoist job cancel 1"] {
        assert!(bob(line).stderr.contains("no such job"), "{line}");
    }

    bob("sbatch -H -J train --wrap true; hoist job show train; scancel -n train").ok();
    assert_eq!(bob("squeue -h -o %i; sacct -X -n -P -o user").ok(), "1\nbob\n");
}

fn lost_group_ends_with_the_attempt(lab: &GpuLab) {
    lab.ann("hoist job exec 1 true").ok();
    lab.root("gpasswd -d ann study; gpasswd -a ann later").ok();
    let refusal = lab.ann("hoist job exec 1 true");
    assert!(refusal.stderr.contains("which its user has left"), "{refusal:?}");

    lab.ann("hoist job requeue 1").ok();
    lab.wait_for("hoist job exec 1 id -Gn | xargs -n1 | sort | xargs", "ann later vision\n");
}

fn owner_cannot_undo_an_admins_hold(lab: &GpuLab) {
    lab.ann("sbatch --gpus=1 --wrap true; hoist job submit --cron @yearly --name report busybox true").ok();
    lab.root("gpasswd -a bob operators").ok();
    lab.user("bob", "m1", "scontrol hold 3; hoist job cron pause report").ok();

    for line in [
        "hoist job hold 3 || true; hoist job release 3",
        "hoist job cancel 3; hoist job requeue 3; scontrol release 3",
        "hoist job cron pause report; hoist job cron resume report",
    ] {
        let refusal = lab.ann(line);
        assert!(refusal.stderr.contains("only an admin"), "{line}: {refusal:?}");
    }
    assert_eq!(lab.ann("squeue -h -j 3 -o %r").ok(), "JobHeldAdmin\n");

    lab.root("gpasswd -d bob operators").ok();
    assert_ne!(lab.user("bob", "m1", "hoist job release 3").code, 0);
}

fn owner_stays_the_same_without_an_entry_and_under_a_new_name(lab: &GpuLab) {
    let by_uid = |line: &str| {
        lab.root(&format!(
            "setpriv --reuid 62001 --regid ann --clear-groups env -u HOIST_DATA_ROOT -u HOIST_RUN_ROOT {line}"
        ))
    };
    lab.root("grep ^ann: /etc/passwd >/home/entry; sed -i /^ann:/d /etc/passwd").ok();
    assert_eq!(by_uid("squeue -h --me -t R -o '%i %u'").ok(), "1 ann\n");
    assert!(by_uid("hoist job submit --gpus 2 busybox true").stderr.contains("ann"));

    lab.root("scontrol release 3; scancel 1").ok();
    assert!(wait_until(|| lab.root("hoist queue --format json").stdout.contains("cannot find user ann")));

    lab.root("sed s/^ann:/anna:/ /home/entry >>/etc/passwd").ok();
    assert!(wait_until(|| lab.root("sacct -a -X -n -P -j 3 -o user,state").stdout == "anna|COMPLETED\n"));
    assert!(by_uid("hoist job cron ls").ok().contains("anna"));
}
