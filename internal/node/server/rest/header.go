package rest

const (
	// TimeoutHeader bounds how long a request waits for its response. Its value is a Go duration.
	TimeoutHeader = "Assent-Timeout"

	// ClusterHeader holds a cluster id. In a request, it names the only cluster that may serve it. In a
	// response, it names the responding cluster. In gRPC it is metadata of the same name.
	ClusterHeader = "Assent-Cluster"

	// ForwardedHeader names the node that executed a request, if the request was forwarded.
	ForwardedHeader = "Assent-Forwarded"

	// IdempotencyHeader is the idempotency key of a request whose body has no key and no id. In gRPC it is metadata.
	IdempotencyHeader = "Idempotency-Key"

	// ReasonHeader holds an operator's justification, in percent-encoded UTF-8. In gRPC it is metadata.
	ReasonHeader = "Assent-Reason"
)
