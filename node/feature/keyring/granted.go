package keyring

// A grant lets the hosts with certain labels read the parameters below a path. Each host caches all
// the parameters that it may read, and polls a voter with the digest of that cache. The voter
// decrypts and sends the parameters only if its own digest differs.
//
// After the fleet is restored from a backup, automation is paused, and a host's cache may be newer
// than the voter's state. During the pause, the host does not replace its cache with the response.
// It merges the two, so that its applications keep the values that the restore lost.

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// maxHistory limits the total bytes of superseded, unlabeled versions that a host receives.
const maxHistory = 4 << 20

// answerGranted returns the parameters granted to the calling host, or only a digest if the host
// should keep its cache.
func (k *Keyring) answerGranted(ctx context.Context, peer identity.Peer, req *rpc.GrantedRequest) (*rpc.GrantedResponse, error) {
	live, err := k.host.Read(ctx)
	if err != nil {
		return nil, err
	}
	store := live.Snapshot()
	node := store.Node(peer.Node)
	if node == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this voter does not know host %s", peer.Node)
	}

	cacheDigest := req.Held     // zero if the host has no cache
	cacheConfirmed := req.Since // when a voter last confirmed the cache; 0 if the host cannot merge

	resp := &rpc.GrantedResponse{Grants: GrantsFor(store, node.Labels)}
	if store.PausedSince() != 0 && !cacheDigest.IsZero() {
		resp.Paused = true
		resp.ChangedGrants = changedGrants(store, cacheConfirmed)
	}
	parameters := parametersBelow(store, resp.Grants)
	resp.Digest = responseDigest(resp, parameters)

	// A host that cannot merge would overwrite its newer values, so it gets nothing during a pause.
	upToDate := resp.Digest == cacheDigest
	wouldOverwrite := resp.Paused && cacheConfirmed == 0
	if upToDate || wouldOverwrite {
		return &rpc.GrantedResponse{Digest: cacheDigest, Paused: resp.Paused}, nil
	}

	historyLeft := maxHistory
	for _, stored := range parameters {
		p, err := k.decryptParameter(store, stored.Definition, &historyLeft)
		if err != nil {
			return nil, err
		}
		resp.Parameters = append(resp.Parameters, p)
	}
	k.auditGrantedSecrets(node, peer.Source, resp.Parameters)
	return resp, nil
}

// changedGrants returns the hashed paths of the grants that a host must drop from its cache when it
// merges. The voter's version of a grant wins if it was written after the cache was confirmed, or
// after the restore. An operator can therefore revoke access during the pause.
func changedGrants(store *state.Store, cacheConfirmed int64) (paths []fleet.Digest) {
	restored := store.PausedSince()
	for _, grant := range allGrants(store) {
		written := grant.Newest().Stamp
		if written > cacheConfirmed || written > restored {
			paths = append(paths, fleet.Sum([]byte(grant.Name)))
		}
	}
	return paths
}

// responseDigest identifies the content of a response without decrypting its parameters.
func responseDigest(resp *rpc.GrantedResponse, parameters []storedParameter) fleet.Digest {
	sum := sha256.New()
	for _, g := range resp.Grants {
		fmt.Fprintf(sum, "%q %q\n", g.Path, g.Users)
	}
	for _, p := range parameters {
		sum.Write(p.digest[:])
	}

	// The host stores this digest with the result of its merge. It must stop matching when the
	// pause ends, so that the host then replaces its whole cache.
	if resp.Paused {
		fmt.Fprint(sum, "paused", resp.ChangedGrants)
	}
	return fleet.Digest(sum.Sum(nil))
}

// storedParameter is a parameter's definition, with the digest that the store keeps for it.
type storedParameter struct {
	*fleet.Definition
	digest fleet.Digest
}

// parametersBelow returns each parameter below the granted paths once, sorted by name. grants must
// be sorted by path, as GrantsFor returns them.
func parametersBelow(store *state.Store, grants []rpc.GrantedPath) (parameters []storedParameter) {
	for i, g := range grants {
		// A path sorts before those below it, so "/app" has already added the parameters of "/app/db".
		covered := slices.ContainsFunc(grants[:i], func(earlier rpc.GrantedPath) bool { return fleet.Covers(earlier.Path, g.Path) })
		if covered {
			continue
		}

		// EachDefinition matches by prefix, so for "/app" it also visits "/apple".
		store.EachDefinition(definition.Parameter, g.Path, func(d *fleet.Definition, digest fleet.Digest) {
			if fleet.Covers(g.Path, d.Name) && !d.Newest().Removed {
				parameters = append(parameters, storedParameter{d, digest})
			}
		})
	}
	slices.SortFunc(parameters, func(a, b storedParameter) int { return strings.Compare(a.Name, b.Name) })
	return parameters
}

// GrantedSecrets returns the values of the secrets that a host may read, or could until it was removed.
func (k *Keyring) GrantedSecrets(host fleet.NodeID) (values [][]byte, _ error) {
	store := k.host.Store().Snapshot()
	var labels map[string]string
	if n := store.Node(host); n != nil {
		labels = n.Labels
	} else if r := store.Removal(host); r != nil {
		labels = r.Node.Labels
	}

	historyLeft := maxHistory
	for _, stored := range parametersBelow(store, GrantsFor(store, labels)) {
		p, err := k.decryptParameter(store, stored.Definition, &historyLeft)
		if err != nil {
			return nil, err
		}
		for _, v := range p.Versions {
			if v.Attributes[definition.ParameterType] == definition.TypeSecureString {
				values = append(values, v.Value)
			}
		}
	}
	return values, nil
}

// decryptParameter returns the versions of a parameter in plain text, oldest first. Superseded,
// unlabeled versions use up the bytes in historyLeft, and are omitted once none remain.
func (k *Keyring) decryptParameter(store *state.Store, d *fleet.Definition, historyLeft *int) (rpc.GrantedParameter, error) {
	defaultVersion := d.Select("")
	p := rpc.GrantedParameter{Name: d.Name, Default: defaultVersion.N}

	// Start with the newest, so that it is the oldest versions that exceed the limit.
	for i := len(d.Versions) - 1; i >= 0; i-- {
		v := &d.Versions[i]
		var labels []string
		for _, l := range d.Labels {
			if l.Version == v.N {
				labels = append(labels, l.Label)
			}
		}

		value := store.DefinedContent(v.Content)
		superseded := v != defaultVersion && v != d.Newest()
		if superseded && len(labels) == 0 {
			*historyLeft -= len(value)
			if *historyLeft < 0 {
				continue
			}
		}

		if v.Attributes[definition.ParameterType] == definition.TypeSecureString {
			var err error
			value, err = k.Open(d.Name, value)
			if err != nil {
				if kind := fleet.KindOf(err); kind != fleet.Denied && kind != fleet.Corrupt {
					return p, err
				}
				// The secret was encrypted for another name, or corrupted before it was signed. The host must
				// still get the others.
				k.log().Warn("skipping a secret that cannot be decrypted", "parameter", d.Name, "version", v.N, "err", err)
				continue
			}
		}

		p.Versions = append(p.Versions, rpc.GrantedVersion{
			N:          v.N,
			Value:      value,
			Attributes: v.Attributes,
			Labels:     labels,
			Operator:   v.Operator,
			Stamp:      v.Stamp,
			Content:    v.Content,
		})
	}
	slices.Reverse(p.Versions)
	return p, nil
}

// allGrants returns every grant, including removed ones, sorted by name. A grant's name is its path.
func allGrants(store *state.Store) []*fleet.Definition {
	return store.DefinitionsOfType(fleet.GrantType)
}

// GrantsFor returns the paths that a host with these labels may read, sorted. A grant applies only
// while its owner may read those secrets.
func GrantsFor(store *state.Store, labels map[string]string) []rpc.GrantedPath {
	var all []rpc.GrantedPath
	for _, d := range allGrants(store) {
		if IsGrantInactive(store, d) {
			continue
		}
		g, err := definition.ParseGrant(store.DefinedContent(d.Newest().Content))
		if err != nil {
			continue // a grant from a newer release has no effect here
		}

		path := rpc.GrantedPath{Path: d.Name}
		matched := false
		for i := range g.Readers {
			if g.Readers[i].Is(labels) {
				matched = true
				path.Users = append(path.Users, g.Readers[i].Users...)
			}
		}
		if matched {
			path.Users = slices.Compact(slices.Sorted(slices.Values(path.Users)))
			all = append(all, path)
		}
	}
	return all
}

// IsGrantInactive reports whether a grant has no effect: it was removed, or its owner may no longer
// read the secrets below its path.
func IsGrantInactive(store *state.Store, d *fleet.Definition) bool {
	v := d.Newest()
	if v.Removed {
		return true
	}
	owner := store.Owner(state.OwnerName(v), v.Stamp)
	if owner == nil || owner.Over(store.LastStamp()) {
		return true
	}
	return !policy.Of(owner).Allows(policy.Request{Operation: "GetSecrets", Name: d.Name})
}
