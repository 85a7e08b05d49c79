"""Prints the cargo options that select the test executables in which one of the NAMEs can occur.

    python3 scripts/lib/targets.py NAME...

`scripts/test.sh NAME` builds only these. The search reads the sources, because listing the tests
would need the build that it is meant to save.
"""

import json
import re
import subprocess
import sys
from pathlib import Path

# A test's full name consists of the names of its modules and of its function.
MODULE = re.compile(r"\bmod (\w+)")
TEST = re.compile(r"#\[(?:tokio::)?test\b.*?\bfn (\w+)", re.DOTALL)
# If a macro names a module or a test, any word of its file may be such a name.
GENERATED = re.compile(r"\bmod \$|test\]\s*(?:async )?fn \$")


def words_below(folder: Path) -> set[str]:
    """Returns the names of the modules and the tests in a folder."""
    texts = [file.read_text() for file in folder.rglob("*.rs")]
    words = {word for text in texts for pattern in (MODULE, TEST) for word in pattern.findall(text)}
    return words | {word for text in texts if GENERATED.search(text) for word in re.findall(r"\w+", text)}


def can_occur(name: str, words: set[str]) -> bool:
    """Whether `name` can be part of a full name that consists of `words`."""
    parts = re.split(":+", name)

    def fits(at: int, word: str) -> bool:
        before, after = "" if at > 0 else r"\w*", "" if at < len(parts) - 1 else r"\w*"
        return re.fullmatch(before + re.escape(parts[at]) + after, word) is not None

    return all(any(fits(at, word) for word in words) for at in range(len(parts)))


def main(names: list[str]) -> None:
    command = ["cargo", "metadata", "--locked", "--no-deps", "--format-version", "1"]
    metadata = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    options: set[str] = set()
    for package in metadata["packages"]:
        for target in filter(lambda target: target["test"], package["targets"]):
            words = words_below(Path(target["src_path"]).parent)
            if any(can_occur(name, words) for name in names):
                kind = target["kind"][0]
                options |= {f"--package={package['name']}", "--lib" if kind == "lib" else f"--{kind}={target['name']}"}
    if not options:
        sys.exit(f"error: no test has such a name: {' '.join(names)}")
    print("\n".join(sorted(options)))


if __name__ == "__main__":
    main(sys.argv[1:])
