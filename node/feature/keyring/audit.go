package keyring

import (
	"strconv"
	"strings"

	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
)

// auditGrantedSecrets records in the audit trail which secrets a host receives, unless this voter sent
// it the same secrets last time. Commands and associations read their secrets from the host's
// copy.
func (k *Keyring) auditGrantedSecrets(node *fleet.Node, address string, parameters []rpc.GrantedParameter) {
	var secrets []string
	var contents []byte // hashed too, because a recreated secret can reuse a name and version
	for _, p := range parameters {
		var versions []string
		for _, v := range p.Versions {
			if v.Attributes[definition.ParameterType] == definition.TypeSecureString {
				versions = append(versions, strconv.Itoa(int(v.N)))
				contents = append(contents, v.Content[:]...)
			}
		}
		if len(versions) > 0 {
			secrets = append(secrets, p.Name+" (v"+strings.Join(versions, ",v")+")")
		}
	}
	digest := fleet.Sum(append(contents, strings.Join(secrets, " ")...))

	k.mu.Lock()
	same := k.received[node.ID] == digest
	if len(k.received) >= maxReceivers {
		clear(k.received)
	}
	k.received[node.ID] = digest
	k.mu.Unlock()
	if same {
		return
	}

	by := fleet.Activity{Address: address, Hosts: []fleet.AuditHost{{ID: node.ID, Name: node.Name}}}
	for _, a := range audit.SecretReads(by, secrets) {
		k.note(a)
	}
}

// maxReceivers caps Keyring.received, so that entries for removed hosts do not accumulate.
const maxReceivers = 50_000
