package pkgmanager

import (
	"errors"
	"fmt"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// AbsentError is a version that cannot be obtained.
type AbsentError struct {
	Target patchspec.Target
	Err    error
}

func (e AbsentError) Error() string { return e.Err.Error() }

// WhyAbsent returns an explanation if err means that version t is unavailable, and otherwise "".
func WhyAbsent(err error, t patchspec.Target) string {
	if e, ok := errors.AsType[AbsentError](err); ok && e.Target.SameVersion(t) {
		return err.Error()
	}

	const aptNotFound = "Version '%s' for '%s' was not found"
	if pkgtool.FailedWith(err, fmt.Sprintf(aptNotFound, t.Version, t.Name), fmt.Sprintf(aptNotFound, t.Version, aptName(t))) {
		return NewAbsentError(t).Error()
	}
	return ""
}

// NewAbsentError returns the AbsentError for a version that no source has.
func NewAbsentError(t patchspec.Target) error {
	return AbsentError{Target: t, Err: fmt.Errorf("no cache, snapshot, peer or repository has version %s", t.Version)}
}
