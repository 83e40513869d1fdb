# Fits y = 3x with data-parallel training. The ranks' own data have the slopes 2 and 4, so neither finds it alone.
import getpass
import socket

import torch
import torch.distributed as dist

dist.init_process_group("gloo")
line = torch.nn.Linear(1, 1, bias=False)
model = torch.nn.parallel.DistributedDataParallel(line)
optimizer = torch.optim.SGD(model.parameters(), lr=0.2)
x = torch.ones(4, 1)
for _ in range(40):
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(model(x), x * (2 + 2 * dist.get_rank())).backward()
    optimizer.step()
print(f"fit: {getpass.getuser()} on {socket.gethostname()}, {dist.get_world_size()} ranks, slope {line.weight.item():.2f}")
dist.barrier()
