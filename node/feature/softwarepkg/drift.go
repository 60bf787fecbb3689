package softwarepkg

// The record only shows that an installation once succeeded. This file decides whether the version
// that a host already has must be installed again.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"fleet/node/fleet"
)

// detectDrift returns why v, the installed version, is not as the step requires, or "".
func (s *step) detectDrift(ctx context.Context, v *version) (string, error) {
	if s.changesArguments(v) {
		return "additionalArguments changed", nil
	}
	if _, err := os.Stat(s.folder(v)); errors.Is(err, fs.ErrNotExist) {
		return "its unpacked archive is missing", nil
	}
	if slices.ContainsFunc(scriptsOf(v), s.isDamaged) {
		return "its scripts are damaged", nil
	}

	validation := script{Name: validate, Of: v}
	if !s.has(validation) {
		return "", nil
	}

	// This script changes nothing, so it is not recorded, and starts again after an agent restart.
	o := s.runScript(ctx, rand.Text(), validation, s.Arguments, s.timeLeft())
	switch {
	case o.State == fleet.Success:
		return "", nil
	case o.State == fleet.Failed && o.Code > 0:
		return fmt.Sprintf("%s failed with exit code %d", validation.file(), o.Code), nil
	}

	// A script that did not finish is no reason to interrupt software that may be working.
	return "", fmt.Errorf("%s of %s %s: %s", validation.file(), s.name, v.Version, o.Reason)
}

// installArguments returns the variables with which the step installs v. A step without arguments keeps
// those of the version that the host already has.
func (s *step) installArguments(v *version) []string {
	if len(s.env) == 0 && v.is(s.Good) {
		return s.Arguments
	}
	return s.env
}

// changesArguments reports whether v is the last good version, and the step gives it other arguments.
func (s *step) changesArguments(v *version) bool {
	return v.is(s.Good) && !slices.Equal(s.installArguments(v), s.Arguments)
}
