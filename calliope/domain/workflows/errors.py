"""The errors of workflows.

BaseException
└── WorkflowCancelled         in a workflow's function: it is cancelled, or this branch has lost a race

CalliopeError
├── StepFailedError           in a workflow's function: a step has used its `attempts`
├── WorkflowFailedError       the workflow has ended without a result
├── WorkflowParkedError       the workflow waits for mended code or for a retry
├── WorkflowCodeError         why it is parked, if its function breaks a rule
├── UnknownWorkflowError      no workflow has this id
└── WorkflowEndedError        a signal came after the end
"""

from calliope.errors import CalliopeError


class WorkflowCancelled(BaseException):
    """Raised in a workflow that is cancelled, and in a branch that has lost a race. Later steps run as usual.

    Like `asyncio.CancelledError`, it is no `Exception`, so that `except Exception` does not hide it.
    """


class StepFailedError(CalliopeError):
    """A step has used the `attempts` that its call gave it. The message names the last error."""


class WorkflowFailedError(CalliopeError):
    """A workflow has ended without a result: it has failed, or was cancelled, skipped or erased."""


class WorkflowParkedError(CalliopeError):
    """A workflow waits for mended code or for a retry. It has lost nothing. The message says why it is parked."""


class WorkflowCodeError(CalliopeError):
    """A function breaks a rule of workflows, or does not repeat what is stored. The message shows no values."""


class UnknownWorkflowError(CalliopeError):
    """No workflow has this id; nothing was written."""


class WorkflowEndedError(CalliopeError):
    """A signal came after the end of its workflow, which will never receive it."""
