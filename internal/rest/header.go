package rest

const (
	// TimeoutHeader bounds how long a request waits for its answer: a Go duration.
	TimeoutHeader = "Assent-Timeout"

	// ClusterHeader holds the id of a cluster: in a request that of the only one that it is meant
	// for, in an answer that of the one that gives it. In gRPC it is metadata of the same name.
	ClusterHeader = "Assent-Cluster"

	// ForwardedHeader names the node that executed a request, if it was another one.
	ForwardedHeader = "Assent-Forwarded"

	// ReasonHeader says why an operator does something, in percent-encoded UTF-8. In gRPC it is metadata.
	ReasonHeader = "Assent-Reason"
)
