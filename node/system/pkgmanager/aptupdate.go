package pkgmanager

import (
	"errors"
	"fmt"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
)

// AptUpdateError is a failed "apt-get update".
type AptUpdateError struct {
	err      error
	progress string // apt's stdout, which has the cause for each file
}

var (
	// failedFile captures a file's description and the indented cause below it:
	//
	//	Err:2 http://example.com/debian stable InRelease
	//	  403  Forbidden
	failedFile = lazyregexp.New(`(?m)^Err:\d+ (.*)\n((?: .*\n)+)`)

	// rejectedKey captures the ID in a message of gpgv, or the fingerprint in one of sqv.
	rejectedKey = lazyregexp.New(`(?:NO_PUBKEY|EXPKEYSIG|Missing key) ([0-9A-F]{16,})`)
)

// newAptUpdateError adds a KeyError to err if apt has rejected a key. apt's own summary says only
// that the repository "is not signed".
func newAptUpdateError(err error, progress string) error {
	if key := rejectedKey.FindStringSubmatch(progress); key != nil {
		err = fmt.Errorf("%w: %w", &KeyError{Subject: "a repository", ID: key[1]}, err)
	}
	return &AptUpdateError{err: err, progress: progress}
}

func (e *AptUpdateError) Error() string { return e.err.Error() }
func (e *AptUpdateError) Unwrap() error { return e.err }

// ReleaseFailed reports whether apt could not get or verify a Release file, on which all lists of a
// suite depend.
func (e *AptUpdateError) ReleaseFailed() bool {
	for _, match := range failedFile.FindAllStringSubmatch(e.progress, -1) {
		if description := match[1]; !strings.HasSuffix(description, " Packages") {
			return true
		}
	}
	return false
}

// causeFor returns the part of an update's error that concerns the suite of a target, or else all of it.
func causeFor(t aptTarget, updateErr error) error {
	update, ok := errors.AsType[*AptUpdateError](updateErr)
	if !ok {
		return updateErr
	}

	for _, match := range failedFile.FindAllStringSubmatch(update.progress, -1) {
		description, cause := match[1], match[2]
		if !strings.HasPrefix(description, t.suiteName()+" ") {
			continue
		}
		if key := rejectedKey.FindStringSubmatch(cause); key != nil {
			return &KeyError{Subject: "it", ID: key[1]}
		}
		return errors.New(textlist.OneSpace(cause))
	}
	return updateErr
}

// suiteName returns the target's URI and suite as apt prints them, without credentials.
func (t aptTarget) suiteName() string { return strings.TrimSpace(t["Site"] + " " + t["Release"]) }
