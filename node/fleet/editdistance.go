package fleet

// Slips returns the edit distance between two words, counting insertions, deletions,
// substitutions and transpositions of adjacent letters.
func Slips(a, b string) int {
	// rows[i][j] is the distance between a[:i] and b[:j].
	rows := make([][]int, len(a)+1)
	for i := range rows {
		rows[i] = make([]int, len(b)+1)
		rows[i][0] = i
	}
	for j := range rows[0] {
		rows[0][j] = j
	}

	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			deletion := rows[i-1][j] + 1
			insertion := rows[i][j-1] + 1
			substitution := rows[i-1][j-1] + cost
			rows[i][j] = min(deletion, insertion, substitution)

			transposed := i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]
			if transposed {
				rows[i][j] = min(rows[i][j], rows[i-2][j-2]+1)
			}
		}
	}
	return rows[len(a)][len(b)]
}
