//! Merges flags from a script or compose file with those on the command line, which take precedence.

use super::{
    create::{
        LifecycleFlags, NetworkFlags, ProcessFlags, PullMode, ResourceFlags, SecurityFlags, StorageFlags,
        UpdatableLimits, WindowsFlags,
    },
    job::{JobFlags, SubmitFlags},
};

/// Merges later flags into these: a value replaces the earlier one, lists are joined, and a switch that is on stays on.
pub trait MergeFlags {
    fn over(&mut self, later: Self);
}

impl<T> MergeFlags for Option<T> {
    fn over(&mut self, later: Self) {
        if later.is_some() {
            *self = later;
        }
    }
}

impl<T> MergeFlags for Vec<T> {
    fn over(&mut self, later: Self) {
        self.extend(later);
    }
}

impl MergeFlags for bool {
    fn over(&mut self, later: Self) {
        *self |= later;
    }
}

impl MergeFlags for PullMode {
    fn over(&mut self, later: Self) {
        if later != Self::default() {
            *self = later;
        }
    }
}

/// Implements [`MergeFlags`] by field. A struct with a field that is missing here does not compile.
macro_rules! each_over {
    ($($flags:ident { $($field:ident),* $(,)? })*) => {
        $(impl MergeFlags for $flags {
            fn over(&mut self, later: Self) {
                let Self { $($field),* } = later;
                $(self.$field.over($field);)*
            }
        })*
    };
}

each_over! {
    SubmitFlags { job, process, network, storage, resources, security, lifecycle, windows, words }
    JobFlags {
        tasks, layout, constraints, partition, project, priority, time, signal, grace, checkpoint, checkpoint_dir,
        rank_variables,
        preemptible, all_memory, scratch, min_scratch,
        retries, after, begin, deadline, hold, array, cron, zone, no_overlap, catch_up, for_user, mail_type, mail_user, script, image, service,
        file, send, fetch,
    }
    ProcessFlags {
        attach, entrypoint, env, env_files, init, interactive, tty, as_me, user, group_add, workdir, help,
    }
    NetworkFlags {
        add_host, dns, dns_option, dns_search, domainname, expose, hostname, ip, ip6, link, link_local_ip, mac_address,
        network, network_alias, publish, publish_all,
    }
    StorageFlags { mount, read_only, shm_size, storage_opt, tmpfs, volume, volume_driver, volumes_from }
    UpdatableLimits {
        blkio_weight, cpu_period, cpu_quota, cpu_rt_period, cpu_rt_runtime, cpu_shares, cpus, cpuset_cpus, cpuset_mems,
        memory, memory_reservation, memory_swap, pids_limit,
    }
    ResourceFlags {
        limits, blkio_weight_device, cgroup_parent, device, device_cgroup_rule, device_read_bps, device_read_iops,
        device_write_bps, device_write_iops, gpus, kernel_memory, memory_swappiness, oom_kill_disable, oom_score_adj,
        ulimit,
    }
    SecurityFlags {
        cap_add, cap_drop, cgroupns, ipc, pid, privileged, security_opt, sysctl, use_api_socket, userns, uts,
    }
    LifecycleFlags {
        annotation, cidfile, health_cmd, health_interval, health_retries, health_start_interval, health_start_period,
        health_timeout, label, label_file, log_driver, log_opt, name, no_healthcheck, platform, pull, quiet, restart, rm,
        runtime, stop_signal, stop_timeout,
    }
    WindowsFlags { cpu_count, cpu_percent, io_maxbandwidth, io_maxiops, isolation }
}
