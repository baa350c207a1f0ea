"""`Replay`: brings the function of a workflow up to date with its history."""

from collections.abc import Callable
from typing import Any, NamedTuple, Protocol

from calliope.domain.reacting.parked import in_words
from calliope.domain.workflows.core.calls import Call
from calliope.domain.workflows.core.execution import Execution
from calliope.domain.workflows.core.functions import Functions
from calliope.domain.workflows.core.history import History
from calliope.domain.workflows.core.run import WorkflowRun
from calliope.domain.workflows.errors import StepFailedError, WorkflowCancelled, WorkflowCodeError, WorkflowFailedError
from calliope.domain.workflows.events import Ending
from calliope.domain.workflows.values.rejections import stored_rejection
from calliope.domain.workflows.values.stored import Stored, packed, stored, unpacked
from calliope.errors import KeyStoreError


class Erased(Exception):
    """The person of a workflow was forgotten."""


class LostKeyError(KeyStoreError):
    """The key store never had the key of a workflow."""


class Cipher(Protocol):
    """Encrypts and decrypts the values of one workflow. Both methods can raise `Erased` and `LostKeyError`."""

    def sealed(self, data: bytes) -> bytes:
        """Return packed data as they are stored."""
        ...

    def opened(self, data: bytes) -> bytes:
        """Undo `sealed`."""
        ...


class End(NamedTuple):
    """How a function has ended: the state, the packed `data` of `Ended`, and the error that it has not caught."""

    state: Ending
    data: bytes
    error: Exception | None = None


class Replay:
    """The function of one workflow. Its owner must `close` it.

    Values are decrypted outside the function, so that it cannot catch an error of the keys. After such an error, the
    same call can be made again.

    Attributes:
        history: what the stream says.
    """

    def __init__(self, workflow_id: str, history: History, functions: Functions, cipher: Cipher) -> None:
        self.history = history
        self._id, self._functions, self._cipher = workflow_id, functions, cipher
        self._execution: Execution[End] | None = None

    @property
    def open(self) -> dict[str, Call]:
        """The calls that wait for an outcome, by id."""
        return {} if self._execution is None else self._execution.open

    @property
    def error(self) -> BaseException | None:
        """Why the function cannot go on."""
        return None if self._execution is None else self._execution.error

    @property
    def end(self) -> End | None:
        """How the function has ended."""
        return None if self._execution is None or self.error else self._execution.result

    def catch_up(self, outcomes_max: int) -> bool:
        """Give the function some of the outcomes that it has not got. Return whether it has all that it can take."""
        if (execution := self._execution) is None:
            salt, arguments = unpacked(self._cipher.opened(self.history.start.data))
            execution = self._execution = Execution(self._main_with(arguments), salt, self.history.start.at)
        outcomes = self.history.outcomes
        for _ in range(min(outcomes_max, len(outcomes))):
            if execution.error is None:
                data = None if outcomes[0].data is None else unpacked(self._cipher.opened(outcomes[0].data))
                execution.deliver(outcomes.popleft(), data)
        return not outcomes or execution.error is not None

    def close(self) -> None:
        """Unload the function."""
        if self._execution is not None:
            self._execution.close()

    def _main_with(self, forms: list[Stored]) -> Callable[[Execution[End]], Any]:
        name, functions = self.history.start.function, self._functions

        async def main(execution: Execution[End]) -> End:
            try:
                arguments = functions.signatures[name].arguments_of(forms)
            except TypeError, ValueError:  # their texts may show the values
                raise WorkflowCodeError(f"the stored arguments do not fit the parameters of {name!r}") from None
            try:
                result = await functions.by_name[name](WorkflowRun(self._id, execution, functions), *arguments)
            except WorkflowCancelled:
                return _end("cancelled", None)
            except (StepFailedError, WorkflowFailedError) as error:
                return _end("failed", in_words(error), error)
            except functions.rejections.classes as rejection:
                return _end("failed", stored_rejection(rejection), rejection)
            return _end("succeeded", stored(result, functions.signatures[name].result))

        return main


def _end(state: Ending, detail: Any, error: Exception | None = None) -> End:
    return End(state, packed([state, detail]), error)
