"""client.workspace: tenants and their quotas."""

from dataclasses import dataclass
from typing import Any

from ._operation import Namespace, Runner, Steps, operation
from ._search import as_dataclass, decode, option


@dataclass(frozen=True)
class WorkspaceInfo:
    """A workspace's usage and quotas; a quota of 0 means none. Connections outside the workspace see its keys under `prefix`."""

    id: str
    name: str
    created_at: int
    mode: str
    state: str
    prefix: str
    quota_keys: int
    quota_bytes: int
    quota_ops: int
    keys: int
    bytes: int
    quota_refusals: int


def _quotas(keys: int | None, size: int | str | None, ops: int | None) -> list[Any]:
    return [*option("KEYS", keys), *option("BYTES", size), *option("OPS", ops)]


class WorkspaceCommands[R: Runner](Namespace[R]):
    @operation
    def create(
        self,
        name: str,
        *,
        token: str | None = None,
        spread: bool = False,
        max_keys: int | None = None,
        max_bytes: int | str | None = None,
        max_ops: int | None = None,
    ) -> Steps[str]:
        """Returns the id for in_workspace(). `spread` puts the keys in all slots rather than in one."""
        options = ["SPREAD" if spread else "TAGGED", *option("TOKEN", token), *_quotas(max_keys, max_bytes, max_ops)]
        return str(decode((yield ["WS", "CREATE", name, *options])))

    @operation
    def set_quota(
        self, workspace_id: str, *, max_keys: int | None = None, max_bytes: int | str | None = None, max_ops: int | None = None
    ) -> Steps[None]:
        """Changes the given limits; 0 removes one. `max_bytes` may be like "64mb"; `max_ops` is per second."""
        yield ["WS", "QUOTA", workspace_id, *_quotas(max_keys, max_bytes, max_ops)]

    @operation
    def info(self, workspace_id: str) -> Steps[WorkspaceInfo]:
        return as_dataclass(WorkspaceInfo, (yield ["WS", "INFO", workspace_id]))

    @operation
    def list_workspaces(self) -> Steps[dict[str, str]]:
        """Returns the workspaces' names by id."""
        return {row[0]: row[1] for row in decode((yield ["WS", "LIST"]))}

    @operation
    def drop(self, workspace_id: str) -> Steps[None]:
        """Deletes the workspace with all its keys and indexes."""
        yield ["WS", "DROP", workspace_id]
