package listing

// Helpers for the operations that the voters serve in SSM's shapes.

// maxFillRounds is the number of pages fetched from the voters before a short page is returned.
const maxFillRounds = 5

// FillPage calls fetch repeatedly to fill a page, because fetch may filter items out. The page
// is empty only at the end of the listing. fetch returns at most n items and the next token.
func FillPage[T any](token string, size int, fetch func(token string, n int) ([]T, string, error)) (all []T, next string, _ error) {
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
