// Package paging filters the API's lists and splits them into pages.
//
// A page token holds the key of the page's last row, so adding or removing rows between
// requests causes no duplicates or gaps.
package paging

import (
	"encoding/base64"
	"strings"

	"fleet/node/fleet"
	"fleet/node/ssm"
)

// maxPageKey limits the bytes of the key in a token.
const maxPageKey = 1100

// Token returns the token for the rows after key.
func Token(key string) string { return fleet.PageToken(key) }

// Key decodes a token. An empty token yields "".
func Key(token string) (string, error) {
	if token == "" {
		return "", nil
	}
	b, err := base64.RawURLEncoding.DecodeString(token)
	key, ok := strings.CutPrefix(string(b), fleet.PageTokenPrefix)
	if err != nil || !ok || key == "" || len(key) > maxPageKey {
		return "", fleet.CodeErrorf(fleet.Invalid, ssm.InvalidNextToken, "invalid NextToken")
	}
	return key, nil
}

// Size validates MaxResults. Zero selects the maximum.
func Size(requested, minSize, maxSize int) (int, error) {
	if requested == 0 {
		return maxSize, nil
	}
	if requested < minSize || requested > maxSize {
		return 0, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "invalid MaxResults %d: expected %d to %d",
			requested, minSize, maxSize)
	}
	return requested, nil
}

// Of returns the first size rows after token, and the token for the next page. rows must
// be sorted by key.
func Of[T any](rows []T, key func(T) string, token string, size int) ([]T, string, error) {
	after, err := Key(token)
	if err != nil {
		return nil, "", err
	}

	begin := 0
	for begin < len(rows) && after != "" && key(rows[begin]) <= after {
		begin++
	}
	rows = rows[begin:]

	if len(rows) <= size {
		return rows, "", nil
	}
	return rows[:size], Token(key(rows[size-1])), nil
}

// MatchesFilter reports whether value passes a request's filter. An empty filter matches everything.
func MatchesFilter(filter, value string) bool {
	return filter == "" || filter == value
}
