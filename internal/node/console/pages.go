package console

import "context"

// page describes one console page. Its name is its URL path and, unless it is a form, also the name of its
// template.
type page struct {
	name      string
	method    string // API method that supplies the page's access rule and its name in the audit log
	tab       string // label in the top bar; empty if the page has no tab
	parentTab string // for a page without a tab, the page whose tab is highlighted
	removes   string // for a form that removes its subject, the kind of that subject

	read func(ctx context.Context, v *pageRequest) (view, error)
	// act, if set, makes the page a form, and read then builds its preview. If read is nil, the action
	// takes a single click and requires no reason.
	act func(ctx context.Context, v *pageRequest) (flash, error)
}

// view is what a page shows.
type view struct {
	Title string
	Data  any

	redirect string // the page to show instead, if not empty
}

// pages lists every page of the console, with the tabs in display order. Most pages have their functions in
// the file of the same name.
var pages = []page{
	{name: "findings", method: "ListFindings", tab: "Findings", read: readFindings},
	{name: "transactions", method: "ListTransactions", tab: "Transactions", read: readTransactions},
	{name: "transaction", method: "ListTransactions", parentTab: "transactions", read: readTransaction},
	{name: "search", method: "ListTransactions", parentTab: "transactions", read: readSearch},
	{name: "waits", method: "ListLocks", tab: "Waits", read: readWaits},
	{name: "deadlocks", method: "ListDeadlocks", parentTab: "waits", read: readDeadlocks},
	{name: "services", method: "ListServices", tab: "Services", read: readServices},
	{name: "service", method: "ListServices", parentTab: "services", read: readService},
	{name: "cluster", method: "ListServices", tab: "Cluster", read: readCluster},
	{name: "audit", method: "ListAuditEntries", tab: "Audit", read: readAudit},

	{name: "ask", method: "WakeService", act: wakeService},
	{name: "address", method: "PutService", parentTab: "services", read: previewAddress, act: changeAddress},
	{name: "rate", method: "PutService", parentTab: "services", read: previewRate, act: setRate},
	{name: "remove", method: "DeleteService", parentTab: "services", removes: "service", read: previewRemove, act: remove},
	{name: "remove-instance", method: "RemoveInstance", parentTab: "services", read: previewRemoveInstance, act: removeInstance},
	{name: "settle", method: "SettleBranch", parentTab: "transactions", read: previewSettle, act: settle},
	{name: "retry", method: "RetryBranch", act: retry},
	{name: "repair", method: "RepairReservation", parentTab: "transactions", read: previewRepair, act: repair},
	{name: "drop", method: "SettleBranch", parentTab: "transactions", read: previewDrop, act: drop},
	{name: "republish", method: "RepublishMessage", parentTab: "transactions", read: previewRepublish, act: republish},
	{name: "rollback", method: "RollbackTransaction", parentTab: "transactions", read: previewRollback, act: rollback},
	{name: "resolve", method: "ResolveTransaction", parentTab: "transactions", read: previewResolve, act: resolve},
	{name: "free-key", method: "ResolveTransaction", parentTab: "transactions", read: previewFreeKey, act: freeKey},
	{name: "release", method: "ReleaseCluster", parentTab: "cluster", read: previewRelease, act: release},
	{name: "accept-loss", method: "AcceptHistoryLoss", parentTab: "cluster", read: previewAcceptLoss, act: acceptLoss},
	{name: "drain", method: "DrainNode", parentTab: "cluster", read: previewDrain, act: drain},
	{name: "undrain", method: "UndrainNode", parentTab: "cluster", read: previewUndrain, act: undrain},
	{name: "remove-node", method: "RemoveNode", parentTab: "cluster", removes: "node", read: previewRemoveNode, act: removeNode},
	{name: "cancel-removal", method: "UndrainNode", parentTab: "cluster", read: previewCancelRemoval, act: cancelRemoval},
	{name: "replicas", method: "SetReplicas", parentTab: "cluster", read: previewReplicas, act: setReplicas},
	{name: "transfer", method: "TransferShard", parentTab: "cluster", read: previewTransfer, act: transfer},
}
