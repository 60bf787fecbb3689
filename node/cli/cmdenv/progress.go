package cmdenv

import (
	"fmt"
	"sync"

	"fleet/node/cli/display"
)

// Progress shows one changing line on a terminal, until done is called.
func (e *Env) Progress() (show func(string), done func()) {
	const clearLine = "\r\x1b[K"
	var mu sync.Mutex
	show = func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if e.ErrTTY {
			fmt.Fprint(e.Err, clearLine+display.Truncate(display.EscapeCell(text), 79))
		}
	}
	return show, func() { show("") }
}
