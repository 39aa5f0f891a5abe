"""The users of all journeys. They exist only in a testbed's namespaces."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

TEAM = 3000
PASSWORD = "secret"


@dataclass(frozen=True)
class User:
    name: str
    uid: int  # also the ID of the user's own group
    groups: list[int]

    @contextmanager
    def acting(self) -> Iterator[None]:
        """Gives this process the user's permissions."""
        os.setgroups(self.groups)
        os.setegid(self.uid)
        os.seteuid(self.uid)
        try:
            yield
        finally:
            os.seteuid(0)
            os.setegid(0)
            os.setgroups([])


ORDINARY = [User("anna", 2001, [TEAM]), User("ben", 2002, [TEAM]), User("guest", 2003, []), User("other", 2004, [])]
BY_NAME = {user.name: user for user in [User("root", 0, []), *ORDINARY, User("nobody", 65534, [])]}


def passwd_file() -> str:
    return "".join(f"{user.name}:x:{user.uid}:{user.uid}::/:/bin/sh\n" for user in BY_NAME.values())


def group_file() -> str:
    members = ",".join(user.name for user in ORDINARY if TEAM in user.groups)
    return "".join(f"{user.name}:x:{user.uid}:\n" for user in BY_NAME.values()) + f"team:x:{TEAM}:{members}\n"
