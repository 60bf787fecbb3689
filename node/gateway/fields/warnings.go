package fields

// A Warning explains why a field has no effect.
type Warning struct {
	Reason string

	// Except has the values that ask for what fleet does anyway. Only a top-level field can have any.
	Except []string

	// FromHandler means that the operation's handler gives the warning instead, because it depends on
	// other fields, or because "fleet status" must show it too.
	FromHandler bool
}

var (
	noIAM       = Warning{Reason: "permissions come from fleet's roles, not from IAM"}
	noS3Region  = Warning{Reason: "uploads use the region that fleet has for the bucket's endpoint"}
	noSnapshot  = Warning{Reason: "the URL serves the host's current baseline"}
	notInEvents = Warning{Reason: "it is stored, but events do not include it"}
	ownComment  = Warning{Reason: "it is stored, but the task's commands do not get it"}

	noKMS               = Warning{Reason: "secrets are encrypted with the fleet's key", Except: []string{"alias/aws/ssm"}}
	uncheckedDataType   = Warning{Reason: "the value is not validated", Except: []string{"text"}}
	impliedResourceType = Warning{Reason: "the keys of Targets determine the type", Except: []string{"INSTANCE"}}
	anyTargetType       = Warning{
		Reason: "a document can run on any host",
		Except: []string{"/", "/AWS::EC2::Instance", "/AWS::SSM::ManagedInstance"},
	}

	noCloudWatch       = Warning{Reason: "fleet cannot send output to CloudWatch", FromHandler: true}
	alwaysNonSecurity  = Warning{Reason: "hosts install ApprovedPatches whether or not they are security updates", FromHandler: true}
	onlyApproved       = Warning{Reason: "only approved patches affect compliance", FromHandler: true}
	sameLimits         = Warning{Reason: "it is stored, but all tiers have the same limits", FromHandler: true}
	storedResourceType = Warning{Reason: "it is stored, but the keys of Targets determine the type", FromHandler: true}
	ownRepositories    = Warning{Reason: "hosts get patches from their configured repositories", FromHandler: true}
)
