"""What the benchmarks run on: the machine, and the CPU time that other programs take from it."""

import ctypes
import errno
import os
import platform
import re
import time
from contextlib import suppress
from pathlib import Path

TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
# The number of this system call is the same on x86-64 and on ARM.
IO_URING_SETUP = 425
# The flag of a kernel thread in /proc/PID/stat (include/linux/sched.h).
PF_KTHREAD = 0x00200000


def allows_io_uring() -> bool:
    """Calls `io_uring_setup` with a null pointer. Only a kernel that allows the call gets as far as that pointer."""
    ctypes.CDLL(None, use_errno=True).syscall(IO_URING_SETUP, 1, None)
    return ctypes.get_errno() == errno.EFAULT


def description() -> list[list[str]]:
    """The rows of a table."""
    cpus = Path("/proc/cpuinfo").read_text()
    model = re.search(r"^model name\s*: (.*)", cpus, re.MULTILINE)
    cores = f"{len(os.sched_getaffinity(0))} {'virtual ' if ' hypervisor' in cpus else ''}cores"
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    kernel = ".".join(re.findall(r"\d+", platform.release())[:2])
    system = platform.freedesktop_os_release()["PRETTY_NAME"]
    return [
        ["machine", f"{cores} ({model[1] if model else platform.machine()}), {memory_gib:.0f} GiB of memory"],
        ["system", f"{system}, Linux {kernel}, io_uring {'allowed' if allows_io_uring() else 'forbidden'}"],
    ]


def _ticks_of_others() -> int:
    """The CPU time of all other processes and their ended children, and the time that the hypervisor took.

    This process holds the time of the benchmarks, because it has waited for them. Kernel threads work for the benchmarks.
    """
    ticks = int(Path("/proc/stat").read_text().split()[8])
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            fields = stat.read_text(errors="replace").rpartition(")")[2].split()
            if int(stat.parent.name) != os.getpid() and not int(fields[6]) & PF_KTHREAD:
                ticks += sum(map(int, fields[11:15]))
    return ticks


class OtherPrograms:
    """The load of other programs since this object was made. Make and read it while no benchmark runs."""

    def __init__(self) -> None:
        self._began, self._ticks = time.monotonic(), _ticks_of_others()

    def percent_of_a_core(self) -> int:
        seconds = (_ticks_of_others() - self._ticks) / TICKS_PER_SECOND
        return max(0, round(100 * seconds / (time.monotonic() - self._began)))
