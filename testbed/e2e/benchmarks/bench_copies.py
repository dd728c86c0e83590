"""Prints how many bytes the nodes copy and zero in user space for each byte of a large PUT or GET.

    PYTHONPATH=testbed/e2e python -m benchmarks.bench_copies [--callers]

Only calls of at least 4 KiB count, so the kind of build and the machine's load change little. `--callers` is slow.
"""

import argparse
from itertools import product

from support.copy_counts import counted_cluster

# Callers with a smaller share of the served bytes are left out.
SHARE_MIN = 0.01


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 4], help="each has four drives")
    parser.add_argument("--transport", choices=["http", "https"], nargs="+", default=["http", "https"])
    parser.add_argument("--memory", default="16GiB")
    parser.add_argument("--read-cache", default="off")
    parser.add_argument("--size-mib", type=int, default=16)
    parser.add_argument("--objects", type=int, default=8)
    parser.add_argument("--concurrency", type=int, default=4)
    parser.add_argument("--callers", action="store_true", help="also print which functions copy")
    args = parser.parse_args()
    settings = {"HOLDFAST_MEMORY": args.memory, "HOLDFAST_READ_CACHE": args.read_cache}
    load = args.objects, args.size_mib, "--concurrency", args.concurrency
    print(f"{'':18} copied zeroed")
    for nodes, transport in product(args.nodes, args.transport):
        with counted_cluster(nodes, 4, transport == "https", args.callers, **settings) as counted:
            for operation in ("put", "get"):
                copies = counted.measure(operation, *load)
                path = f"{operation.upper()}, {nodes} x 4, {transport}"
                print(f"{path:18} {copies.copied:6.2f} {copies.zeroed:6.2f}", flush=True)
                for caller, share in copies.callers:
                    if share >= SHARE_MIN:
                        print(f"    {share:.2f} {caller}")


if __name__ == "__main__":
    main()
