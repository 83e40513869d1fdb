"""Fits y = 3x with Lightning, on the number of nodes in the argument. Neither of the two ranks finds the slope alone."""

import sys

import torch

# Debian's 1.13.1 calls itself 1.13.0a0, which Lightning takes for 1.12.
torch.__version__ = torch.__version__.replace("a0", "")

from lightning_fabric import Fabric

nodes = int(sys.argv[1])
fabric = Fabric(accelerator="cpu", devices=2 // nodes, num_nodes=nodes, strategy="ddp")
fabric.launch()

line = torch.nn.Linear(1, 1, bias=False)
model, optimizer = fabric.setup(line, torch.optim.SGD(line.parameters(), lr=0.2))
x = torch.ones(4, 1)
for _ in range(40):
    optimizer.zero_grad()
    fabric.backward(torch.nn.functional.mse_loss(model(x), x * (2 + 2 * fabric.global_rank)))
    optimizer.step()

ranks = fabric.all_gather(torch.tensor(fabric.global_rank)).tolist()
if fabric.is_global_zero:
    print(f"ranks {ranks} of {fabric.world_size}, slope {line.weight.item():.2f}")
