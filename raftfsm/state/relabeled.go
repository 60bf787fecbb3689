package state

// One change can replace both labels and an association. Until the new version has passed its rollout,
// hosts apply the earlier one, which was written for the earlier labels. A condition marks such an
// association, so that hosts keep the labels and host lists that they had.
//
// The mark adds no host to any list. A voter that forges one can only delay a change of labels, and
// the association's status then reports that.

import (
	"fmt"
	"strings"
)

// RelabeledPrefix, followed by the name of an association, is the key of its mark.
const RelabeledPrefix = "relabeled/"

// RelabeledValue returns the value of an association's mark, for a change at a log index. The index makes
// each change update the mark's time.
func (v View) RelabeledValue(association string, index uint64) string {
	return fmt.Sprint(v.activeRevision(association), " ", index)
}

// Relabeled returns the mark of an association, or nil if it has none or another revision has become active.
func (v View) Relabeled(association string) *Condition {
	mark := v.Condition(RelabeledPrefix + association)
	if mark == nil {
		return nil
	}
	revision, _, _ := strings.Cut(mark.Value, " ")
	if revision != v.activeRevision(association) {
		return nil
	}
	return mark
}

// activeRevision identifies the active revision of an association, and is "" if it has none. It includes the
// version, because an edit of only the description keeps the revision.
func (v View) activeRevision(association string) string {
	if active := v.Rollouts(association).Active; active != nil {
		return fmt.Sprint(active.Revision, "/", active.Source)
	}
	return ""
}
