package fleet

import (
	"errors"
	"slices"
)

// A Cause identifies an error that a program acts on, so that its message is free to change.
// Unlike a Code, it is never shown. Causes cross the API and RPC: do not rename them.
type Cause string

// Known causes. Some take a subject, such as a parameter name; see Cause.For.
const (
	MissingPermission Cause = "MissingPermission" // subject: the permission
	NeedsApproval     Cause = "NeedsApproval"     // subject: the role that would allow the request
	ReadTimedOut      Cause = "ReadTimedOut"
	ReservedLabel     Cause = "ReservedLabel"
	UnknownOperation  Cause = "UnknownOperation"
	UnknownMethod     Cause = "UnknownMethod"
	BadParameter      Cause = "BadParameter" // subject: the parameter name
	TooManyOfType     Cause = "TooManyOfType"
	VersionInUse      Cause = "VersionInUse"
	NoSuchVersion     Cause = "NoSuchVersion"
	NoSuchHosts       Cause = "NoSuchHosts"
	QueryFailed       Cause = "QueryFailed"
	QuerySyntax       Cause = "QuerySyntax"
	SessionRevoked    Cause = "SessionRevoked"
	SessionKilled     Cause = "SessionKilled"
	SessionExpired    Cause = "SessionExpired"    // access ended without a revocation
	LeaseOutdated     Cause = "LeaseOutdated"     // a lease is suspended although its holder lost nothing
	NewerObject       Cause = "NewerObject"       // this client cannot read an object that a newer release stored
	MissingCapability Cause = "MissingCapability" // this host cannot do what a command needs
	JournalTooShort   Cause = "JournalTooShort"   // a command is older than this host's journal
	FleetTooOld       Cause = "FleetTooOld"       // the fleet's feature level is below that of the previous release
	LooksLikeSecret   Cause = "LooksLikeSecret"   // a parameter without a type seems to contain a credential
)

// For returns c qualified with the name that it concerns, as in "BadParameter:commands".
func (c Cause) For(subject string) Cause { return c + ":" + Cause(subject) }

// Because sets the cause.
func (e *Error) Because(c Cause) *Error {
	e.Cause = c
	return e
}

// CauseOf returns the first cause in err's chain, or "".
func CauseOf(err error) Cause {
	for e := new(Error); errors.As(err, &e); err = e.Err {
		if e.Cause != "" {
			return e.Cause
		}
	}
	return ""
}

// In reports whether err, or one of the errors that it joins, has the cause.
func (c Cause) In(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), c.In)
	}
	return CauseOf(err) == c
}
