// Package recording validates recording policies and decides which hosts they cover.
package recording

import (
	"encoding/json"
	"slices"
	"strings"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

const (
	maxAuditors = 8 // each auditor adds overhead to every encrypted chunk
	maxFilters  = 20
)

// Encode returns the stored form of a policy. The auditors' keys are lowercased, sorted and
// deduplicated.
func Encode(p fleet.RecordingPolicy) ([]byte, error) {
	p.Auditors = slices.Clone(p.Auditors)
	for i, key := range p.Auditors {
		p.Auditors[i] = strings.ToLower(strings.TrimSpace(key))
	}
	slices.Sort(p.Auditors)
	p.Auditors = slices.Compact(p.Auditors)

	if err := check(&p); err != nil {
		return nil, err
	}
	return json.Marshal(&p)
}

// Parse reads and validates the stored form of a policy.
func Parse(content []byte) (*fleet.RecordingPolicy, error) {
	p := new(fleet.RecordingPolicy)
	if err := wire.StrictJSON(content, p); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the recording policy: %v", err)
	}
	return p, check(p)
}

func check(p *fleet.RecordingPolicy) error {
	filters := slices.Concat(p.Labels, p.Without)
	switch {
	case p.All == (len(filters) > 0):
		return fleet.Errorf(fleet.Invalid, "a recording policy must select either all hosts or hosts with labels")
	case len(filters) > maxFilters:
		return fleet.Errorf(fleet.Invalid, "got %d labels, expected at most %d", len(filters), maxFilters)
	case slices.ContainsFunc(filters, func(f fleet.LabelFilter) bool { return f.Key == "" || len(f.Key) > 128 }):
		return fleet.Errorf(fleet.Invalid, "a label key must have 1 to 128 bytes")
	case len(p.Auditors) == 0 || len(p.Auditors) > maxAuditors:
		return fleet.Errorf(fleet.Invalid, "got %d auditors, expected 1 to %d", len(p.Auditors), maxAuditors)
	}

	_, err := Recipients(p.Auditors)
	return err
}

// Recipients parses the keys of auditors. Errors do not quote a key, which may be a private one.
func Recipients(keys []string) ([]age.Recipient, error) {
	var all []age.Recipient
	for _, key := range keys {
		r, err := age.ParseX25519Recipient(key)
		switch {
		case strings.Contains(strings.ToUpper(key), "AGE-SECRET-KEY-"):
			return nil, fleet.Errorf(fleet.Invalid, "an auditor is a private key: expected the public key (age1...)")
		case err != nil:
			return nil, fleet.Errorf(fleet.Invalid, "an auditor is not a valid age public key (age1...)")
		}
		all = append(all, r)
	}
	return all, nil
}

// Covers reports whether a policy applies to a host with these labels.
func Covers(p *fleet.RecordingPolicy, labels map[string]string) bool {
	has := func(f fleet.LabelFilter) bool { return fleet.HasLabels(labels, []fleet.LabelFilter{f}) }
	return fleet.HasLabels(labels, p.Labels) && !slices.ContainsFunc(p.Without, has)
}
