// Starts and removes containers with nothing but the system calls that any engine needs: the floor for `up`, `down`
// and jobs in benches/scale, which compiles and runs it.
//
//     floor services COUNT DIRECTORY      prints the seconds for starting all containers, and for removing them
//     floor jobs COUNT DIRECTORY          prints the seconds for running containers that exit at once, one for each CPU
//
// DIRECTORY/image is a root file system with /bin/sleep. Each container has a cgroup, an overlay as its root, /proc, /dev
// and /sys, its own namespaces, and a veth with an address on one bridge. There is no record, log, name server, firewall
// or seccomp filter.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <ftw.h>
#include <linux/rtnetlink.h>
#include <linux/veth.h>
#include <mntent.h>
#include <net/if.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define CHECK(call) ({ long result = (call); if (result < 0) err(1, "%s", #call); result; })
#define TEXT(...) ({ char *text; CHECK(asprintf(&text, __VA_ARGS__)); text; })

// How many containers are started or removed at once, so that waiting for the kernel overlaps.
enum { WORKERS = 8, MAX_HIERARCHIES = 32 };
static const uint32_t SUBNET = 0x0a800000; // 10.128.0.0/16

static char *cgroup_parents[MAX_HIERARCHIES];
static int hierarchies, host_namespace, bridge;

struct request {
    struct nlmsghdr header;
    char body[256];
};

static void *append(struct request *request, const void *data, size_t length) {
    void *end = (char *)request + request->header.nlmsg_len;
    request->header.nlmsg_len += NLMSG_ALIGN(length);
    return memcpy(end, data, length);
}

static struct rtattr *attribute(struct request *request, int type, const void *data, size_t length) {
    struct rtattr *added = append(request, &(struct rtattr){RTA_LENGTH(length), type}, sizeof *added);
    append(request, data, length);
    return added;
}

static void end_nest(struct request *request, struct rtattr *nest) {
    nest->rta_len = (char *)request + request->header.nlmsg_len - (char *)nest;
}

static struct request begin(int type, int flags, const void *header, size_t length) {
    struct request request = {{NLMSG_HDRLEN, type, NLM_F_REQUEST | NLM_F_ACK | flags, 0, 0}, {0}};
    append(&request, header, length);
    return request;
}

static struct request link_request(int type, int flags, const char *name, int state) {
    struct ifinfomsg link = {.ifi_flags = state, .ifi_change = state};
    struct request request = begin(type, flags, &link, sizeof link);
    attribute(&request, IFLA_IFNAME, name, strlen(name) + 1);
    return request;
}

// Sends a request in the current network namespace.
static void submit(struct request request) {
    int netlink = CHECK(socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE));
    struct { struct nlmsghdr header; struct nlmsgerr answer; } reply;
    CHECK(send(netlink, &request, request.header.nlmsg_len, 0));
    CHECK(recv(netlink, &reply, sizeof reply, 0));
    if (reply.answer.error) errx(1, "netlink request %d: %s", request.header.nlmsg_type, strerror(-reply.answer.error));
    close(netlink);
}

static void write_file(const char *path, const char *text) {
    int file = CHECK(open(path, O_WRONLY));
    CHECK(write(file, text, strlen(text)));
    close(file);
}

static void disable_ipv6(void) {
    const char *setting = "/proc/sys/net/ipv6/conf/default/disable_ipv6";
    if (access(setting, F_OK) == 0) write_file(setting, "1");
}

static void use_one_queue(struct request *request) {
    attribute(request, IFLA_NUM_TX_QUEUES, &(uint32_t){1}, 4);
    attribute(request, IFLA_NUM_RX_QUEUES, &(uint32_t){1}, 4);
}

static void connect_to_bridge(int number) {
    char *name = TEXT("veth%d", number);
    struct request pair = link_request(RTM_NEWLINK, NLM_F_CREATE, name, IFF_UP);
    attribute(&pair, IFLA_MASTER, &bridge, sizeof bridge);
    use_one_queue(&pair);
    struct rtattr *info = attribute(&pair, IFLA_LINKINFO, "", 0);
    attribute(&pair, IFLA_INFO_KIND, "veth", 5);
    struct rtattr *data = attribute(&pair, IFLA_INFO_DATA, "", 0);
    struct rtattr *peer = attribute(&pair, VETH_INFO_PEER, &(struct ifinfomsg){0}, sizeof(struct ifinfomsg));
    CHECK(unshare(CLONE_NEWNET));
    disable_ipv6();
    int own = CHECK(open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC));
    attribute(&pair, IFLA_IFNAME, "eth0", 5);
    attribute(&pair, IFLA_NET_NS_FD, &own, sizeof own);
    use_one_queue(&pair);
    end_nest(&pair, peer);
    end_nest(&pair, data);
    end_nest(&pair, info);
    CHECK(setns(host_namespace, CLONE_NEWNET));
    submit(pair);
    CHECK(setns(own, CLONE_NEWNET));

    submit(link_request(RTM_SETLINK, 0, "lo", IFF_UP));
    submit(link_request(RTM_SETLINK, 0, "eth0", IFF_UP));
    struct ifaddrmsg prefix = {.ifa_family = AF_INET, .ifa_prefixlen = 16, .ifa_index = if_nametoindex("eth0")};
    struct request address = begin(RTM_NEWADDR, NLM_F_CREATE, &prefix, sizeof prefix);
    attribute(&address, IFA_LOCAL, &(uint32_t){htonl(SUBNET + 2 + number)}, 4);
    submit(address);
}

static int runs_jobs, workers;

static void become_container(int number) {
    CHECK(prctl(PR_SET_PDEATHSIG, SIGKILL));
    for (int i = 0; i < hierarchies; i++) {
        char *cgroup = TEXT("%s/%d", cgroup_parents[i], number);
        CHECK(mkdir(cgroup, 0755));
        // In version 1, a thread that moves itself does not wait for all CPUs. Version 2 has no such file.
        char *tasks = TEXT("%s/tasks", cgroup);
        write_file(access(tasks, F_OK) == 0 ? tasks : TEXT("%s/cgroup.procs", cgroup), "0");
    }
    connect_to_bridge(number);
    CHECK(unshare(CLONE_NEWNS | CLONE_NEWUTS | CLONE_NEWIPC));
    CHECK(mkdir(TEXT("containers/%d", number), 0755));
    CHECK(chdir(TEXT("containers/%d", number)));
    CHECK(mkdir("upper", 0755) | mkdir("work", 0755) | mkdir("root", 0755));
    CHECK(mount("overlay", "root", "overlay", 0, TEXT("lowerdir=../../image,upperdir=upper,workdir=work%s", runs_jobs ? ",volatile" : "")));
    CHECK(chdir("root"));
    CHECK(mkdir("proc", 0755) | mkdir("dev", 0755) | mkdir("sys", 0755));
    CHECK(mount("proc", "proc", "proc", 0, NULL));
    CHECK(mount("tmpfs", "dev", "tmpfs", 0, NULL));
    CHECK(mount("sysfs", "sys", "sysfs", MS_RDONLY, NULL));
    CHECK(syscall(SYS_pivot_root, ".", "."));
    CHECK(umount2(".", MNT_DETACH));
    CHECK(execl("/bin/sleep", "sleep", runs_jobs ? "0" : "3600", NULL));
}

static pid_t start(int number) {
    int started[2];
    CHECK(pipe2(started, O_CLOEXEC));
    pid_t child = CHECK(syscall(SYS_clone, CLONE_NEWPID | SIGCHLD, 0, 0, 0, 0));
    if (child == 0) become_container(number);
    close(started[1]);
    CHECK(read(started[0], &(char){0}, 1));
    close(started[0]);
    return child;
}

static int remove_entry(const char *path, const struct stat *status, int kind, struct FTW *position) {
    (void)status, (void)kind, (void)position;
    return remove(path);
}

static void reap(int number, pid_t child, int expected_status) {
    int status;
    CHECK(waitpid(child, &status, 0));
    if (status != expected_status) errx(1, "container %d did not start", number);
    for (int i = 0; i < hierarchies; i++) CHECK(rmdir(TEXT("%s/%d", cgroup_parents[i], number)));
}

static void destroy(int number, pid_t child) {
    if (!runs_jobs) {
        CHECK(kill(child, SIGKILL));
        reap(number, child, SIGKILL);
    }
    CHECK(nftw(TEXT("containers/%d", number), remove_entry, 8, FTW_DEPTH | FTW_PHYS));
}

// Starts its share of the containers, says so by closing `started`, and removes them when `go` is closed.
static void work(int first, int count, int started, int go) {
    pid_t *children = calloc(count, sizeof *children);
    for (int number = first; number < count; number += workers) {
        children[number] = start(number);
        if (runs_jobs) reap(number, children[number], 0);
    }
    close(started);
    CHECK(read(go, &(char){0}, 1));
    for (int number = first; number < count; number += workers) destroy(number, children[number]);
    exit(0);
}

static void create_cgroup_parents(void) {
    FILE *mounts = setmntent("/proc/self/mounts", "r");
    for (struct mntent *entry; hierarchies < MAX_HIERARCHIES && (entry = getmntent(mounts));) {
        // A new cpuset accepts no process before it is configured, and a named hierarchy has no controller.
        if (strncmp(entry->mnt_type, "cgroup", 6) || hasmntopt(entry, "cpuset") || hasmntopt(entry, "name")) continue;
        char *parent = cgroup_parents[hierarchies++] = TEXT("%s/hoist-floor-%d", entry->mnt_dir, getpid());
        CHECK(mkdir(parent, 0755));
        if (strcmp(entry->mnt_dir, "/sys/fs/cgroup") == 0)
            write_file(TEXT("%s/cgroup.subtree_control", parent), "+cpu +memory +pids");
    }
    endmntent(mounts);
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

int main(int argc, char **argv) {
    if (argc != 4) errx(2, "usage: floor services|jobs COUNT DIRECTORY");
    runs_jobs = strcmp(argv[1], "jobs") == 0;
    workers = runs_jobs ? sysconf(_SC_NPROCESSORS_ONLN) : WORKERS;
    CHECK(chdir(argv[3]));
    CHECK(unshare(CLONE_NEWNET | CLONE_NEWNS));
    CHECK(mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL));
    host_namespace = CHECK(open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC));
    disable_ipv6();
    CHECK(mkdir("containers", 0755));
    create_cgroup_parents();
    int started[2], go[2], failed = 0;
    CHECK(pipe2(started, O_CLOEXEC) | pipe2(go, O_CLOEXEC));

    double began = now();
    struct request add = link_request(RTM_NEWLINK, NLM_F_CREATE, "bridge", IFF_UP);
    struct rtattr *info = attribute(&add, IFLA_LINKINFO, "", 0);
    attribute(&add, IFLA_INFO_KIND, "bridge", 7);
    end_nest(&add, info);
    submit(add);
    bridge = if_nametoindex("bridge");
    for (int worker = 0; worker < workers; worker++) {
        if (CHECK(fork()) > 0) continue;
        close(go[1]);
        work(worker, atoi(argv[2]), started[1], go[0]);
    }
    close(started[1]);
    CHECK(read(started[0], &(char){0}, 1));
    double up = now();

    close(go[1]);
    for (int status; wait(&status) > 0;) failed |= status;
    submit(link_request(RTM_DELLINK, 0, "bridge", 0));
    printf("%.3f\n", up - began);
    if (!runs_jobs) printf("%.3f\n", now() - up);
    for (int i = 0; i < hierarchies; i++) CHECK(rmdir(cgroup_parents[i]));
    CHECK(rmdir("containers"));
    return failed != 0;
}
