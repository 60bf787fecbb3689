package document

// Actions that bring one resource of a host into a state, and report what they changed.
const (
	ActionPackage    = "fleet:package"
	ActionService    = "fleet:service"
	ActionFile       = "fleet:file"
	ActionUser       = "fleet:user"
	ActionPort       = "fleet:port"
	ActionDomainJoin = "aws:domainJoin"
)
