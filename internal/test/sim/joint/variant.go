package joint

// Variant changes one rule of the protocol, or breaks one of its assumptions.
type Variant string

// AsDesigned changes nothing.
const AsDesigned Variant = "as designed"

// OnMySQL has branches that cannot tell how they have ended. The application learns only whether its own statement has ended one.
const OnMySQL Variant = "the branches are on MySQL"

// Alternatives that were rejected.
const (
	WitnessRows    Variant = "a row in each branch and a watermark replace the listing"
	SharedMark     Variant = "one mark also serves the message"
	CheckWatermark Variant = "the check obeys the watermark of the service"
	OnMariaDB      Variant = "the branches are on MariaDB"
)

// Broken rules.
const (
	NoGuard               Variant = "no guard precedes PREPARE"
	PrepareWarningIgnored Variant = "a warning at PREPARE is ignored"
	CommitWarningIgnored  Variant = "a warning at COMMIT is ignored"
	UnknownIsFailed       Variant = "an unknown COMMIT counts as failed"
	NoIsReported          Variant = "a no is reported to the caller"
	UnknownXIDIsReported  Variant = "on MySQL, an unknown XID counts as rolled back"
	NoIsDeleted           Variant = "a no is deleted"
	CheckSkipsStandby     Variant = "the check does not wait for the standby"
	EarlyListing          Variant = "the listing may precede the read"
	ListingSkipsStandby   Variant = "the listing does not wait for the standby"
	DeleteByRange         Variant = "the clean-up deletes by range"
)

// Broken assumptions.
const (
	Asynchronous    Variant = "replication is asynchronous"
	CheckFromCopy   Variant = "the check comes from a copy"
	ListingFromCopy Variant = "the listing comes from a copy"
)
