package gateway

// Helpers for the operations that the voters serve in SSM's shapes.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
)

// maxFillRounds is the number of pages fetched from the voters before a short page is returned.
const maxFillRounds = 5

// fillPage calls fetch repeatedly to fill a page, because fetch may filter items out. The page
// is empty only at the end of the listing. fetch returns at most n items and the next token.
func fillPage[T any](token string, size int, fetch func(token string, n int) ([]T, string, error)) (all []T, next string, _ error) {
	for round := 1; ; round++ {
		items, next, err := fetch(token, size-len(all))
		if err != nil {
			return nil, "", err
		}
		all = append(all, items...)

		triedEnough := len(all) > 0 && round >= maxFillRounds
		if next == "" || len(all) >= size || triedEnough {
			return all, next, nil
		}
		token = next
	}
}

// forwardedError replaces an error code that the operation does not have in SSM.
func (c *call) forwardedError(err error) error {
	code := codeOf(err)
	if code == "" || code == fleet.CodeNonceReused {
		return err
	}
	if slices.Contains(model.SSM().Operations[c.op.Name].Errors, code) {
		return err
	}
	return recode(err, kindOf(err), awsjson.Validation)
}
