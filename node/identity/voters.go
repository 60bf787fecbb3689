package identity

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
)

// SignedBy reports whether k different voters signed a message.
func (t *Trust) SignedBy(use Use, message []byte, signatures []KeySignature) bool {
	signers := 0
	for _, voter := range t.Voters {
		i := slices.IndexFunc(signatures, func(s KeySignature) bool { return s.Key == voter.Key.ID() })
		if i >= 0 && Verify(voter.Key, use, message, signatures[i].Signature) {
			signers++
		}
	}
	return signers >= t.K
}

// ProvidersStatement returns the message that voters sign, in response to a challenge, to
// attest the identity providers. It needs k signatures, so that one compromised voter cannot
// direct users to a fake login page or console.
func ProvidersStatement(id fleet.ID, challenge, offers []byte) []byte {
	return fmt.Appendf(nil, "%s %x %s", id, challenge, fleet.Sum(offers))
}
