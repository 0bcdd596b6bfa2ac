"""Uses the generated Python client. generated_client_test.go describes the arguments and the output."""

import sys

import openapi_client as api

ACTIONS = ("charge", "ship")
COMPLETED = api.AssentV1WaitMode.COMPLETED

node_url, token, command, argument = sys.argv[1:]
client = api.ApiClient(api.Configuration(host=node_url, access_token=token or None))
registry, transactions = api.RegistryServiceApi(client), api.TransactionServiceApi(client)


def register(url):
    actions = {name: api.AssentV1Action(do=f"{url}/{name}", undo=f"{url}/undo") for name in ACTIONS}
    return put_service(api.RegistryServicePutServiceRequest(actions=actions))


def limit(rate):
    return put_service(api.RegistryServicePutServiceRequest(limits=api.AssentV1ServiceLimits(calls_per_second=float(rate))))


def put_service(request):
    return sorted(registry.registry_service_put_service("shop", request).actions)


def submit(order, parallel=False):
    operations = [api.AssentV1Operation(service="shop", action=name, payload={"order": order}) for name in ACTIONS]
    if parallel:
        operations[1].after = []
    request = api.TransactionServiceSubmitTransactionRequest(operations=operations, timeout="1m", wait=COMPLETED)
    return states(transactions.transaction_service_submit_transaction(request))


def interactive(order):
    begun = transactions.transaction_service_begin_transaction(api.TransactionServiceBeginTransactionRequest(idle_timeout="1m"))
    operations = [api.AssentV1StepOperation(service="shop", action=name, payload={"order": order}) for name in ACTIONS]
    step = api.TransactionServiceEnlistOperationsRequest(step=1, operations=operations)
    transactions.transaction_service_enlist_operations(begun.id, step)
    commit = api.TransactionServiceCommitTransactionRequest(wait=COMPLETED)
    return states(transactions.transaction_service_commit_transaction(begun.id, commit))


def states(transaction):
    return [transaction.state.value, *(branch.state.value for branch in transaction.branches)]


COMMANDS = {
    "register": register,
    "limit": limit,
    "submit": submit,
    "parallel": lambda order: submit(order, parallel=True),
    "interactive": interactive,
}

try:
    print(*COMMANDS[command](argument))
except api.ApiException as error:
    print(error, file=sys.stderr)
    print("rejected", error.status)
