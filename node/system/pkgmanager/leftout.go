package pkgmanager

// A host must get its other fixes if a snapshot lacks one of its repositories, or if it rejects that
// repository's signature. An import from a snapshot therefore leaves such repositories out of the view.
// It still returns an error, so a caller cannot mistake the view for a complete one.
//
// An import from a peer is all or nothing, because the next peer may have everything.

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/textlist"
)

// LeftOutError reports an import whose view is verified and usable, but lacks some repositories.
type LeftOutError struct {
	absent   []string // the names of the repositories that the snapshot lacks
	rejected []string // a message for each of the others

	// Faulty is set if a repository is unreadable or invalid. Otherwise, each is only absent, or signed
	// with a key that the host lacks.
	Faulty bool
}

func (e *LeftOutError) Error() string {
	reasons := slices.Clone(e.rejected)
	if len(e.absent) > 0 {
		reasons = append(reasons, notInSnapshotError{strings.Join(e.absent, ", ")}.Error())
	}
	return strings.Join(reasons, "; ")
}

func (e *LeftOutError) isEmpty() bool { return len(e.absent) == 0 && len(e.rejected) == 0 }

// add records why a repository is left out. It ignores repeats, which the lists of one suite cause.
func (e *LeftOutError) add(reason error) {
	if absent, ok := errors.AsType[notInSnapshotError](reason); ok {
		e.absent = textlist.Union(e.absent, []string{absent.repository})
		return
	}
	if _, lacksKey := errors.AsType[*KeyError](reason); !lacksKey {
		e.Faulty = true
	}
	e.rejected = textlist.Union(e.rejected, []string{reason.Error()})
}

type notInSnapshotError struct{ repository string }

func (e notInSnapshotError) Error() string {
	return "it does not have the repository " + e.repository + "; include this host in the next bundle or snapshot, and check its warnings"
}

func errUnverified(repository string, cause error) error {
	return fmt.Errorf("the repository %s failed verification: %w", repository, cause)
}

// KeyError is a signature that a host cannot verify, usually because the vendor has a new key.
type KeyError struct {
	Subject string // what is signed, such as "it" or a package
	ID      string
}

func (e *KeyError) Error() string {
	return fmt.Sprintf("%s is signed with the key %s, which is missing or expired on this host; install the vendor's current key",
		e.Subject, e.ID)
}

// MissingKey returns the first signer if none is among the trusted key IDs, and otherwise "". During
// a rotation, vendors sign with two keys, and either is enough.
func MissingKey(signers, trusted []string) string {
	isTrusted := func(id string) bool { return slices.Contains(trusted, id) }
	if len(signers) == 0 || slices.ContainsFunc(signers, isTrusted) {
		return ""
	}
	return signers[0]
}
