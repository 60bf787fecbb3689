package policy

// This file decides which labels an operator may give to new hosts. Those hosts enroll with an
// activation, which is a credential that also sets their labels.

import (
	"maps"
	"slices"

	"fleet/node/fleet"
)

// NewHost checks whether the operator may create an activation that gives new hosts these
// labels. If the operator's rule is limited by Labels, it must match such a host, and must
// list every reserved key in labels.
//
// A key is reserved if roles select hosts by it, so setting it would change who can access the host.
func (p *Permissions) NewHost(labels map[string]string, reserved func(key string) bool) error {
	r := Request{Operation: "CreateActivation", Host: &Host{Name: "a host with these labels", Labels: labels}}
	if err := p.Check(r); err != nil {
		return err
	}
	if p.Unlimited(r.Operation) || p.Has(ChangeAccessLabels) {
		return nil
	}

	keys := slices.Sorted(maps.Keys(labels)) // sorted, so that every voter reports the same key
	deniedKey := ""
	for _, one := range p.list {
		if one.operation != r.Operation || !one.coversHost(*r.Host) {
			continue
		}
		key, found := one.firstUnlistedKey(keys, reserved)
		if !found {
			return nil // one permission that lists them all is enough
		}
		deniedKey = key
	}
	return p.ReservedLabel(deniedKey)
}

// firstUnlistedKey returns the first reserved key that is not among the permission's labels.
func (p *permission) firstUnlistedKey(keys []string, reserved func(key string) bool) (key string, found bool) {
	for _, key := range keys {
		if _, listed := p.labels[key]; !listed && reserved(key) {
			return key, true
		}
	}
	return "", false
}

// ReservedLabel is the denial for a label key that roles use.
func (p *Permissions) ReservedLabel(key string) error {
	return Denied("operator %q may not set or remove the label %s: roles select hosts by it, and the permission %s is missing",
		p.operator, key, ChangeAccessLabels).Because(fleet.ReservedLabel)
}
