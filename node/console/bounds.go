package console

// These helpers keep the size of a response independent of the size of the fleet.

import "fleet/node/spec/nodeset"

const (
	pageSize    = 50
	maxSetInURL = 2000 // characters of a node set

	// maxSelectedSet is that limit for the hosts that the user has selected. The page opens such a
	// link by itself, but a reload sends it to the server, which accepts 64 KiB of headers.
	maxSelectedSet = 20_000

	// allPages is the page number with which a download asks for a whole list.
	// It receives at most maxDownloadRows, and sees from the total whether that is all.
	allPages        = -1
	maxDownloadRows = 100_000
)

// first returns at most limit items.
func first[T any](all []T, limit int) []T { return all[:min(len(all), limit)] }

// clip truncates text to limit characters, and appends an ellipsis if it was longer.
func clip(text string, limit int) string {
	if r := []rune(text); len(r) > limit {
		return string(r[:limit]) + "…"
	}
	return text
}

// paging locates a page in a list. Pages count from 0.
type paging struct{ Page, Size, Total int }

// pageOf returns a page of a list, or the nearest one that exists.
func pageOf[T any](all []T, page, size int) ([]T, paging) {
	if page == allPages {
		return first(all, maxDownloadRows), paging{Size: maxDownloadRows, Total: len(all)}
	}

	lastPage := (len(all) - 1) / size
	page = max(0, min(page, lastPage))
	return first(all[page*size:], size), paging{Page: page, Size: size, Total: len(all)}
}

// A hostSet is a list of hosts in node set notation, such as web[1-3].
type hostSet struct {
	Count int
	Set   string // a node set
	Cut   bool   `json:",omitempty"` // Set ends with an ellipsis, and is only for display
}

func hostSetOf(names []string, limit int) hostSet {
	set := nodeset.Fold(names)
	shown := clip(set, limit)
	return hostSet{Count: len(names), Set: shown, Cut: shown != set}
}
