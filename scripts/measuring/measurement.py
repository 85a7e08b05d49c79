"""What the runner knows about each measurement."""

from abc import ABC, abstractmethod
from dataclasses import dataclass, fields
from functools import cached_property
from pathlib import Path
from typing import Any, ClassVar

from . import programs
from .report import Report


@dataclass
class Measurement(ABC):
    """The fields are the options. A subclass adds those of its method, whose defaults give the published figures."""

    # The name on the command line, and the key in the result file.
    NAME: ClassVar[str]
    # The number of ports that the servers use, from `base_port` on.
    PORT_COUNT: ClassVar[int] = 100
    # The smallest options that still reach every figure.
    REHEARSAL: ClassVar[dict[str, Any]] = {}

    program: Path | None = None
    # The build profile of `program`. The program itself cannot tell it.
    profile: str | None = None
    released: Path | None = None
    # The manual shows one release, and the build of another one takes long.
    with_released: bool = True
    # The executable of the system tests.
    test_program: Path | None = None
    dir: Path = Path("/var/tmp")
    base_port: int = 27000
    json: Path | None = None

    def prepare(self) -> None:
        """Builds what the measurement needs. A missing tool then ends a long run at its start."""

    @abstractmethod
    def measure(self, report: Report) -> None:
        """Fills the report as it goes, so that the figures survive the failure of a later part."""

    @cached_property
    def ledgermq(self) -> Path:
        return self.program or programs.current_ledgermq()

    @cached_property
    def released_ledgermq(self) -> Path:
        return self.released or programs.released_ledgermq()

    def measures_ledgermq(self) -> bool:
        """A run of other systems alone needs no build."""
        return True

    def changed_options(self) -> list[str]:
        """Returns the options that make this run's method differ from the published one."""
        shared = {option.name for option in fields(Measurement)}
        own = [option for option in fields(self) if option.name not in shared]
        return [option.name for option in own if getattr(self, option.name) != option.default]
