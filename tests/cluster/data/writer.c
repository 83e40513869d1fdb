/* The oracle of the tests of data. It knows nothing of Hoist.
 *
 *     NAME=… [DISK=…] writer DIRECTORY=TRACE...
 *
 * It locks the file NAME in each directory and appends numbered rows. A row is acknowledged in /trace/NAME@TRACE once it is on
 * the disk. Whatever must not happen is noted in /trace/violations. Where all machines see the same directory, DISK gives each
 * its own file there.
 */
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ROW_BYTES = 26, MAX_PLACES = 4, PAUSE_MICROS = 250000, ROUNDS_AFTER_SIGNAL = 2 };

struct place {
    char path[256];
    int data, trace;
};

static volatile sig_atomic_t is_stopping;

static void stop(int signal) { is_stopping = signal; }

static void violation(const struct place *place, const char *what) {
    dprintf(open("/trace/violations", O_WRONLY | O_CREAT | O_APPEND, 0666), "%s: %s\n", place->path, what);
    exit(1);
}

static void open_place(struct place *place, const char *name, char *argument) {
    char *trace_name = strchr(argument, '='), trace[256];
    *trace_name++ = 0;
    const char *disk = getenv("DISK");
    snprintf(place->path, sizeof place->path, "%s/%s%s", argument, name, disk ? disk : "");
    snprintf(trace, sizeof trace, "/trace/%s@%s", name, trace_name);

    place->data = open(place->path, O_RDWR | O_CREAT, 0666);
    place->trace = open(trace, O_RDWR | O_CREAT | O_APPEND, 0666);
    if (place->data < 0 || place->trace < 0) violation(place, "cannot be opened");
    if (flock(place->data, LOCK_EX | LOCK_NB)) violation(place, "another process writes to it");
    if (flock(place->trace, LOCK_EX | LOCK_NB)) violation(place, "another process writes to another copy of it");

    char acknowledged[ROW_BYTES + 1] = {0}, stored[ROW_BYTES];
    while (read(place->trace, acknowledged, ROW_BYTES) == ROW_BYTES) {
        ssize_t length = pread(place->data, stored, ROW_BYTES, atol(acknowledged) * ROW_BYTES);
        if (length != ROW_BYTES || memcmp(stored, acknowledged, ROW_BYTES)) violation(place, "lacks acknowledged rows");
    }
}

static void append_row(const struct place *place, unsigned long process) {
    struct stat status;
    if (fstat(place->data, &status) || status.st_nlink == 0) violation(place, "was deleted while it was open");

    char row[ROW_BYTES + 1];
    long number = status.st_size / ROW_BYTES;
    snprintf(row, sizeof row, "%08ld %016lx\n", number % 100000000, process);
    if (pwrite(place->data, row, ROW_BYTES, number * ROW_BYTES) != ROW_BYTES || fdatasync(place->data)) exit(1);
    if (write(place->trace, row, ROW_BYTES) != ROW_BYTES) exit(1);
}

/* A service with a route counts as started when it listens. */
static void listen_for_routes(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(80)};
    int server = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(server, (struct sockaddr *)&address, sizeof address) || listen(server, SOMAXCONN)) exit(1);
}

int main(int count, char **arguments) {
    struct place places[MAX_PLACES];
    int place_count = count - 1;
    unsigned long process;
    if (place_count > MAX_PLACES || getrandom(&process, sizeof process, 0) < 0) return 1;

    signal(SIGTERM, stop);
    for (int at = 0; at < place_count; at++) open_place(&places[at], getenv("NAME"), arguments[at + 1]);
    listen_for_routes();

    /* Like a database, it goes on writing for a while after it is told to stop. */
    for (int left = ROUNDS_AFTER_SIGNAL; left > 0; left -= is_stopping != 0) {
        for (int at = 0; at < place_count; at++) append_row(&places[at], process);
        usleep(PAUSE_MICROS);
    }
}
