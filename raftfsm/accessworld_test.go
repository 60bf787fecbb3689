package raftfsm

// Builders for entries of feature level 5. The first operator signs each entry; use world.as
// to sign as another principal.

import (
	"encoding/base64"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// principal returns the name and key of a test principal. "ci#2" is a second key with the name ci.
func principal(who string) (fleet.OperatorName, identity.PrivateKey) {
	name, _, _ := strings.Cut(who, "#")
	if who == "ada" {
		return "ada", operatorKey
	}
	return fleet.OperatorName(name), keyFromSeed(fleet.Sum([]byte(who)))
}

func nameAndKey(who string) (name, publicKey string) {
	n, k := principal(who)
	public := k.Public()
	return string(n), base64.StdEncoding.EncodeToString(public[:])
}

// as replaces the proof of an entry with one by another principal.
func (w *world) as(who string, body authority) authority {
	w.tb.Helper()
	a := body.Signed()
	old, err := identity.ParseProof(a.Proof)
	testcheck.NoError(w.tb, err)
	name, k := principal(who)
	p := w.proof(old.Operation, a.Request)
	p.Operator, p.Key = name, k.Public().ID()
	a.Proof = identity.SignProof(k, p)
	return body
}

// defineAs stores the next version of a definition. Nil content removes it.
func (w *world) defineAs(typ, name string, content []byte, attributes map[string]string) *entry.Define {
	w.tb.Helper()
	i := item(name, 0, string(content))
	i.Remove, i.Attributes = content == nil, attributes
	if d := w.fsm.Store().Definition(typ, name); d != nil {
		i.Expect = d.Newest().N
	}
	e := &entry.Define{Authority: w.authority(entry.DefineOperation+typ, "", entry.DefineV1{Items: []entry.DefineItemV1{i}}), Type: typ}
	if content != nil {
		e.Contents = [][]byte{content}
	}
	return e
}

// role stores a role. Without rules it removes the role.
func (w *world) role(name string, rules ...fleet.AccessRule) *entry.Define {
	if len(rules) == 0 {
		return w.defineAs(fleet.RoleType, name, nil, nil)
	}
	return w.defineAs(fleet.RoleType, name, policy.Encode(&fleet.AccessRole{Rules: rules}), nil)
}

// rule allows operations on the hosts that have labels, written as "a=1 b=2".
func rule(labels string, operations ...string) fleet.AccessRule {
	return fleet.AccessRule{Operations: operations, Labels: entry.Labels(tagsOf(labels))}
}

func tagsOf(labels string) (tags []entry.Tag) {
	for _, label := range strings.Fields(labels) {
		k, v, _ := strings.Cut(label, "=")
		tags = append(tags, entry.Tag{Key: k, Value: v})
	}
	return tags
}

// holder creates an operator with roles.
func (w *world) holder(who string, roles ...string) *entry.PutOperator {
	name, public := nameAndKey(who)
	return w.putOperator(name, entry.PutOperatorV1{PublicKey: public, Roles: roles})
}

// lease creates or renews a lease with roles.
func (w *world) lease(who string, seconds int64, roles ...string) *entry.CreateLease {
	return w.leaseOf(who, seconds, entry.CreateLeaseV1{Roles: roles})
}

func (w *world) leaseOf(who string, seconds int64, r entry.CreateLeaseV1) *entry.CreateLease {
	r.Name, r.PublicKey = nameAndKey(who)
	r.Until = w.now/second + seconds
	return &entry.CreateLease{Authority: w.authority("CreateLease", "", r)}
}

func (w *world) revoke(who string) *entry.RevokeLease {
	name, public := nameAndKey(who)
	return &entry.RevokeLease{Authority: w.authority("RevokeLease", "", entry.RevokeLeaseV1{Name: name, PublicKey: public})}
}

func (w *world) label(host int, labels string) *entry.AddTags {
	return &entry.AddTags{Authority: w.authority(policy.AddTags, "",
		entry.AddTagsToResourceV1{ResourceType: "ManagedInstance", ResourceId: string(nodeID(host)), Tags: tagsOf(labels)})}
}

func (w *world) unlabel(host int, keys ...string) *entry.RemoveTags {
	return &entry.RemoveTags{Authority: w.authority(policy.RemoveTags, "",
		entry.RemoveTagsFromResourceV1{ResourceType: "ManagedInstance", ResourceId: string(nodeID(host)), TagKeys: keys})}
}

// sendTo is command n on the named hosts, or on all hosts.
func (w *world) sendTo(n int, hosts ...int) *entry.SendCommand {
	return w.send(n, func(r *entry.SendCommandV1) {
		for _, host := range hosts {
			r.Targets, r.InstanceIds = nil, append(r.InstanceIds, string(nodeID(host)))
		}
	})
}
