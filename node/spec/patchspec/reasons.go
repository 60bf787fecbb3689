package patchspec

import "fleet/node/storedreason"

// Classifications of security updates.
const (
	SecurityClass        = "Security"
	WindowsSecurityClass = "SecurityUpdates"
)

// Reasons why an update is not installed.
const (
	HeldReason          = "held on this host"
	PinnedReason        = "pinned on this host"
	UnavailableReason   = "no source offers the fixed version"
	NoMetapackageReason = "no metapackage updates this kernel; install one such as linux-image-amd64 or linux-image-generic"
	SourcesUnreadReason = "the sources could not be read"
	RejectedReason      = storedreason.RejectedPrefix
	UnapprovedReason    = "not approved"
	Unlisted            = "not in the list of this installation"
	ApprovedFromPrefix  = storedreason.ApprovedFromPrefix // followed by a date

	// Only on Windows.
	HiddenReason  = "hidden on this host"
	UpgradeReason = "fleet does not install feature upgrades"
)

// UndoneReason is why an update that is on hold is not installed.
const UndoneReason = "undone; see fleet patch release"
