package awsjson

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"slices"
)

const tokenSum = 8 // bytes

// nextToken encodes the key of a page's last item. The checksum ties the token to
// one listing; it detects mistakes and grants nothing.
func nextToken(listing string, last []byte) []byte {
	sum := sha256.Sum256(append([]byte(listing+"\x00"), last...))
	return append(sum[:tokenSum], last...)
}

// Page returns the items after a token and the token of the next page. The items
// must be sorted by key. Size 0 means limit: released clients send it for "unset".
func Page[T any](all []T, key func(*T) string, listing, token string, size, limit int) ([]T, string, error) {
	if size < 0 || size > limit {
		return nil, "", Invalidf("MaxResults %d is not between 1 and %d", size, limit)
	}
	size = cmp.Or(size, limit)

	if token != "" {
		b, err := base64.StdEncoding.DecodeString(token)
		if err != nil || len(b) < tokenSum || !bytes.Equal(b, nextToken(listing, b[tokenSum:])) {
			return nil, "", Errorf("InvalidNextToken", "NextToken is not from an earlier response to this request")
		}
		last := string(b[tokenSum:])
		all = slices.DeleteFunc(all, func(t T) bool { return key(&t) <= last })
	}

	if len(all) <= size {
		return all, "", nil
	}
	last := key(&all[size-1])
	next := nextToken(listing, []byte(last))
	return all[:size], base64.StdEncoding.EncodeToString(next), nil
}

// Position returns the key after which a token's page starts, so that a caller need not
// fetch the items before it. It is untrusted text: only Page checks the token.
func Position(token string) string {
	b, err := base64.StdEncoding.DecodeString(token)
	if err != nil || len(b) < tokenSum {
		return ""
	}
	return string(b[tokenSum:])
}
