// Adds up the ranks of all tasks, and counts those on the first task's machine. With an argument, the last task aborts.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

// Without this, mpirun takes the exit for a crash, and aborts if it tells that to a node that has finished already.
static void say_goodbye(void) {
  char answer[256];
  int launcher = atoi(getenv("PMI_FD"));
  if (dprintf(launcher, "cmd=finalize\n") < 0 || read(launcher, answer, sizeof answer) <= 0) _exit(1);
}

int main(int count, char **arguments) {
  int rank, size, sum = 0, neighbours, sent[64], received[64];
  MPI_Comm machine;
  MPI_Init(&count, &arguments);
  MPI_Comm_rank(MPI_COMM_WORLD, &rank);
  MPI_Comm_size(MPI_COMM_WORLD, &size);
  if (count > 1 && rank == size - 1) MPI_Abort(MPI_COMM_WORLD, 7);
  // Every task talks to every other one, which needs the addresses of all of them.
  for (int task = 0; task < size; task++) sent[task] = rank;
  MPI_Alltoall(sent, 1, MPI_INT, received, 1, MPI_INT, MPI_COMM_WORLD);
  for (int task = 0; task < size; task++) sum += received[task];
  MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &machine);
  MPI_Comm_size(machine, &neighbours);
  if (rank == 0) printf("%d tasks, %d here, sum %d\n", size, neighbours, sum);
  if (getenv("SKIP_FINALIZE")) {
    fflush(stdout);
    MPI_Barrier(MPI_COMM_WORLD);
    say_goodbye();
    _exit(0);
  }
  MPI_Finalize();
}
