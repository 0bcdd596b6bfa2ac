package reason

// OperatorRollback begins the message of a ClientRollback that an operator has requested. The operator's name and reason
// follow, and are shown only to those who may read the audit trail.
const OperatorRollback = "rolled back by an operator"
