package exportspec

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
)

// maxDescription is the size limit of a decompressed description, in bytes.
const maxDescription = 64 << 20

// ReadDescription reads the output of fleet:describePackages.
func ReadDescription(r io.Reader) (*Description, error) {
	z, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, r))
	if err != nil {
		return nil, fmt.Errorf("cannot read the host's description: %w", err)
	}

	d := new(Description)
	if err := json.NewDecoder(bounded.Reader(z, maxDescription)).Decode(d); err != nil {
		return nil, fmt.Errorf("cannot read the host's description: %w", err)
	}
	return d, d.Check()
}

// Pick returns the values of some keys, except empty ones.
func Pick(values map[string]string, keys []string) map[string]string {
	some := map[string]string{}
	for _, key := range keys {
		if values[key] != "" {
			some[key] = values[key]
		}
	}
	return some
}

var armoredKey = lazyregexp.New(`(?s)-----BEGIN PGP PUBLIC KEY BLOCK-----.*?-----END PGP PUBLIC KEY BLOCK-----`)

// IsArmoredKey reports whether one of Sources.Keys is text, as opposed to a binary keyring.
func IsArmoredKey(key []byte) bool { return armoredKey.MatchString(string(key)) }

// AddKeys adds the public keys in a file, and nothing else that it may contain.
func (s *Sources) AddKeys(content []byte) {
	// A key in a field of a .sources file is indented, and has a dot for an empty line.
	unindent := strings.NewReplacer("\n .\n", "\n\n", "\n ", "\n")
	var keys [][]byte
	for _, block := range armoredKey.FindAllString(string(content), -1) {
		keys = append(keys, []byte(unindent.Replace(block)+"\n"))
	}

	publicKeyTags := []byte{0x98, 0x99, 0x9a, 0xc6} // the first byte of a binary keyring
	if len(content) > 0 && slices.Contains(publicKeyTags, content[0]) {
		keys = [][]byte{content}
	}

	for _, key := range keys {
		if !slices.ContainsFunc(s.Keys, func(known []byte) bool { return bytes.Equal(known, key) }) {
			s.Keys = append(s.Keys, key)
		}
	}
}
