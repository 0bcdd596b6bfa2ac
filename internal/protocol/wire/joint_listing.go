package wire

// JointListing has the joint commits that have a prepared branch in one database.
type JointListing struct {
	Service      string
	Transactions []string // in order
	Error        string   // why there is no listing; may quote the service
}
