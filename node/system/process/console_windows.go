package process

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"unicode/utf16"
	"unsafe"

	"golang.org/x/sys/windows"
)

var (
	kernel32              = windows.NewLazySystemDLL("kernel32.dll")
	createPseudoConsole   = kernel32.NewProc("CreatePseudoConsole")
	setConsoleCtrlHandler = kernel32.NewProc("SetConsoleCtrlHandler")

	// Called directly, because the x/sys wrapper stores the attribute value as a Go pointer, and a
	// console handle is not a valid pointer.
	updateProcThreadAttribute = kernel32.NewProc("UpdateProcThreadAttribute")
)

// Console is a pseudoconsole (ConPTY).
type Console struct {
	Input, Output *os.File // UTF-8 with terminal escape sequences

	mu     sync.Mutex     // guards handle
	handle windows.Handle // 0 after Finish
}

// OpenConsole creates a pseudoconsole. The caller must read its Output and call Close.
func OpenConsole(columns, rows uint32) (*Console, error) {
	if createPseudoConsole.Find() != nil {
		return nil, errors.New("terminals require Windows 10 version 1809, Windows Server 2019 or later; use fleet exec without -t")
	}

	// The console reads keystrokes from one pipe, and writes its screen to another. It duplicates its
	// ends of both, so this process closes them on return.
	consoleIn, keyboard, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open a terminal: %w", err)
	}
	defer consoleIn.Close()

	screen, consoleOut, err := outputPipe()
	if err != nil {
		_ = keyboard.Close() // report the original error
		return nil, fmt.Errorf("open a terminal: %w", err)
	}
	defer consoleOut.Close()

	const noFlags = 0
	c := &Console{Input: keyboard, Output: screen}
	size := consoleSize(columns, rows)
	err = windows.CreatePseudoConsole(size, windows.Handle(consoleIn.Fd()), windows.Handle(consoleOut.Fd()), noFlags, &c.handle)
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("open a terminal: %w", err)
	}
	return c, nil
}

// consoleSize returns a usable size: Windows rejects zero, and allocates every cell.
func consoleSize(columns, rows uint32) windows.Coord {
	const defaultColumns, defaultRows, maxSide = 80, 24, 2048
	columns = min(cmp.Or(columns, defaultColumns), maxSide)
	rows = min(cmp.Or(rows, defaultRows), maxSide)
	return windows.Coord{X: int16(columns), Y: int16(rows)}
}

// Resize changes the size of the console.
func (c *Console) Resize(columns, rows uint32) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.handle == 0 {
		return os.ErrClosed
	}
	return windows.ResizePseudoConsole(c.handle, consoleSize(columns, rows))
}

// Finish makes the console write its last frame and end Output. Without it, Output stays open even
// after all processes have exited. It can block until Output has been read or Close is called.
func (c *Console) Finish() {
	c.mu.Lock()
	handle := c.handle
	c.handle = 0
	c.mu.Unlock()
	if handle != 0 {
		windows.ClosePseudoConsole(handle)
	}
}

// Close discards unread output and frees the console. It may be called repeatedly.
func (c *Console) Close() {
	_ = c.Output.Close() // first, or Finish would wait for a reader
	c.Finish()
	_ = c.Input.Close()
}

// start replaces cmd.Start, which cannot attach a pseudoconsole. The child is suspended.
func (c *Console) start(cmd *exec.Cmd) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.handle == 0 {
		return os.ErrClosed
	}

	// CreateProcess takes the console in a list of attributes, of which it is the only one.
	attributes, err := windows.NewProcThreadAttributeList(1)
	if err != nil {
		return err
	}
	defer attributes.Delete()

	const reserved = 0
	ok, _, err := updateProcThreadAttribute.Call(uintptr(unsafe.Pointer(attributes.List())), reserved,
		windows.PROC_THREAD_ATTRIBUTE_PSEUDOCONSOLE, uintptr(c.handle), unsafe.Sizeof(c.handle), reserved, reserved)
	if ok == 0 { // Call returns a non-nil error even on success
		return err
	}

	startup := windows.StartupInfoEx{ProcThreadAttributeList: attributes.List()}
	startup.Cb = uint32(unsafe.Sizeof(startup))
	// STARTF_USESTDHANDLES with null handles makes the child use the pseudoconsole. Without the
	// flag, the child would inherit this process's standard handles if they are redirected.
	startup.Flags = windows.STARTF_USESTDHANDLES
	return createSuspended(cmd, &startup)
}

// createSuspended creates the process that cmd describes, and sets cmd.Process so that cmd.Wait works.
func createSuspended(cmd *exec.Cmd, startup *windows.StartupInfoEx) (err error) {
	commandLine := cmp.Or(cmd.SysProcAttr.CmdLine, windows.ComposeCommandLine(cmd.Args))
	path, pathErr := windows.UTF16PtrFromString(cmd.Path)
	line, lineErr := windows.UTF16PtrFromString(commandLine)
	dir, dirErr := windows.UTF16PtrFromString(cmd.Dir)
	if err := cmp.Or(pathErr, lineErr, dirErr); err != nil {
		return err
	}

	// If this process was started with Ctrl-C ignored, the child would inherit that. Removing the
	// null handler is how Windows turns Ctrl-C back on.
	const nullHandler, remove = 0, 0
	_, _, _ = setConsoleCtrlHandler.Call(nullHandler, remove)

	const flags = windows.CREATE_SUSPENDED | windows.CREATE_UNICODE_ENVIRONMENT | windows.EXTENDED_STARTUPINFO_PRESENT
	const inheritHandles = false
	var child windows.ProcessInformation
	env := environmentBlock(cmd.Environ())
	if err := windows.CreateProcess(path, line, nil, nil, inheritHandles, flags, env, dir, &startup.StartupInfo, &child); err != nil {
		return err
	}
	defer windows.CloseHandle(child.Process)
	defer windows.CloseHandle(child.Thread)

	if cmd.Process, err = os.FindProcess(int(child.ProcessId)); err != nil {
		return errors.Join(err, windows.TerminateProcess(child.Process, killedCode))
	}
	return nil
}

// environmentBlock sorts env by name and encodes it for CreateProcess: "A=1\x00B=2\x00\x00" in UTF-16.
func environmentBlock(env []string) *uint16 {
	key := func(v string) string {
		name, _, _ := strings.Cut(v, "=")
		return strings.ToUpper(name)
	}
	slices.SortFunc(env, func(a, b string) int { return cmp.Compare(key(a), key(b)) })
	block := utf16.Encode([]rune(strings.Join(env, "\x00") + "\x00\x00"))
	return &block[0]
}
