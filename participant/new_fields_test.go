package participant

// TestNewFieldsAreRegisteredOnceTheClusterIsUpgraded needs a new field, even if this release has none.
func init() {
	newFields = append(newFields, func(r *Registration) { r.JointCommits = false })
}
