package ssmpatching

import (
	"testing"
	"time"
)

func TestLinksExpireAndAreBounded(t *testing.T) {
	var table linkTable
	now := time.Now()
	get := func(token string, at time.Time) []byte { body, _ := table.get(token, at); return body }
	first := table.add("key", []byte("1"), now)
	if string(get(first, now.Add(linkLifetime))) != "1" || get(first, now.Add(linkLifetime+1)) != nil || get(first[1:], now) != nil {
		t.Error("a link must be valid only with its token and within its lifetime")
	}
	for range maxLinks {
		table.add("key", []byte("2"), now)
	}
	if get(first, now) != nil || len(table.oldest) != maxLinks {
		t.Errorf("%d links, want the newest %d", len(table.oldest), maxLinks)
	}
	if large := table.add("key", make([]byte, maxLinkBytes), now); get(large, now) == nil || len(table.oldest) != 1 {
		t.Errorf("%d links, want only the large one", len(table.oldest))
	}
}

func TestOneKeyCannotEvictTheLinksOfAnother(t *testing.T) {
	for _, size := range []int{1, maxLinkBytes / 4} {
		var table linkTable
		now, body := time.Now(), make([]byte, size)
		token := table.add("quiet", []byte("a baseline"), now)
		for range maxLinks {
			table.add("busy", body, now)
		}
		if kept, _ := table.get(token, now); kept == nil {
			t.Errorf("links of %d bytes evicted another key's link", size)
		}
	}
}
