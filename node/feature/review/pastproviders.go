package review

// This file collects the past versions of identity providers. The state has those of a provider that still
// exists. The trail also has those of a removed one, unless they are too long for a line.

import (
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/sso"
)

// A providerVersion is the configuration of an identity provider from a time on.
type providerVersion struct {
	at      int64
	index   uint64 // of its log entry
	created bool   // there was no provider before it
	removed bool
	config  *fleet.IdentityProvider // nil if it was removed, or is unknown
}

// lifeOf returns when one of a provider's versions applied.
func lifeOf(versions []providerVersion, i int) period {
	if i == len(versions)-1 {
		return period{versions[i].at, never}
	}
	return period{versions[i].at, versions[i+1].at}
}

func (h *History) addProviderVersion(r *fleet.AuditRecord, at int64) {
	version := providerVersion{at: at, index: r.Index}
	switch r.Detail["Operation"] {
	case "Create":
		version.created = true
		version.config = decodeProvider([]byte(r.Detail["Content"]))
	case "Update":
		version.config = decodeProvider([]byte(r.Detail["Content"]))
	case "Delete":
		version.removed = true
	default:
		return // its content has not changed
	}
	h.providers[r.Target] = append(h.providers[r.Target], version)
}

// decodeProvider returns nil for content that the trail has cut short.
func decodeProvider(content []byte) *fleet.IdentityProvider {
	config, err := sso.Decode(content)
	if err != nil {
		return nil
	}
	return config
}

// addStoredProviders completes the versions from the trail with those in the state, and reports any
// that remain unknown.
func (h *History) addStoredProviders() {
	for _, d := range h.store.DefinitionsOfType(fleet.ProviderType) {
		for _, stored := range d.Versions {
			if !stored.Removed {
				h.addStoredVersion(d.Name, &stored)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(h.providers)) {
		versions := h.providers[name]
		if first := versions[0]; !first.created && first.at > h.start {
			versions = slices.Insert(versions, 0, providerVersion{})
			h.providers[name] = versions
		}

		for i, version := range versions {
			if version.config == nil && !version.removed && h.period.overlaps(lifeOf(versions, i)) {
				h.addGap("the settings that identity provider %s had then are no longer known, so its groups are missing", name)
				break
			}
		}
	}
}

func (h *History) addStoredVersion(name string, stored *fleet.DefinitionVersion) {
	versions := h.providers[name]
	i := 0
	for i < len(versions) && versions[i].index < stored.Index {
		i++
	}
	if i == len(versions) || versions[i].index != stored.Index {
		versions = slices.Insert(versions, i, providerVersion{at: stored.Stamp, index: stored.Index, created: stored.N == 1})
	}

	versions[i].config = decodeProvider(h.store.DefinedContent(stored.Content))
	h.providers[name] = versions
}

// providerAt returns the configuration that a provider had at a time, or nil if there was none or it is unknown.
func (h *History) providerAt(name string, stamp int64) *fleet.IdentityProvider {
	for _, version := range slices.Backward(h.providers[name]) {
		if version.at <= stamp {
			return version.config
		}
	}
	return nil
}

// providerRemoval returns when a provider was first removed after a time, or never.
func (h *History) providerRemoval(name string, after int64) int64 {
	for _, version := range h.providers[name] {
		if version.removed && version.at >= after {
			return version.at
		}
	}
	return never
}
