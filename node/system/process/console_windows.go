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
	in, keyboard, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open a terminal: %w", err)
	}
	defer in.Close() // the console duplicates its ends

	c := &Console{Input: keyboard}
	var out *os.File
	c.Output, out, err = outputPipe()
	if err == nil {
		defer out.Close()
		err = windows.CreatePseudoConsole(consoleSize(columns, rows), windows.Handle(in.Fd()), windows.Handle(out.Fd()), 0, &c.handle)
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("open a terminal: %w", err)
	}
	return c, nil
}

// consoleSize returns a usable size: Windows rejects zero, and allocates every cell.
func consoleSize(columns, rows uint32) windows.Coord {
	const most = 2048
	return windows.Coord{X: int16(min(cmp.Or(columns, 80), most)), Y: int16(min(cmp.Or(rows, 24), most))}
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

// Finish makes the console write its last frame and end Output, which the exit of its
// processes does not. It can block until Output has been read or Close is called.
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

	attributes, err := windows.NewProcThreadAttributeList(1)
	if err != nil {
		return err
	}
	defer attributes.Delete()
	if ok, _, err := updateProcThreadAttribute.Call(uintptr(unsafe.Pointer(attributes.List())), 0,
		windows.PROC_THREAD_ATTRIBUTE_PSEUDOCONSOLE, uintptr(c.handle), unsafe.Sizeof(c.handle), 0, 0); ok == 0 {
		return err
	}

	startup := windows.StartupInfoEx{ProcThreadAttributeList: attributes.List()}
	startup.Cb = uint32(unsafe.Sizeof(startup))
	// STARTF_USESTDHANDLES with null handles makes the child use the pseudoconsole. Without the
	// flag, the child would inherit this process's standard handles if they are redirected.
	startup.Flags = windows.STARTF_USESTDHANDLES

	path, pathErr := windows.UTF16PtrFromString(cmd.Path)
	line, lineErr := windows.UTF16PtrFromString(cmp.Or(cmd.SysProcAttr.CmdLine, windows.ComposeCommandLine(cmd.Args)))
	dir, dirErr := windows.UTF16PtrFromString(cmd.Dir)
	if err := cmp.Or(pathErr, lineErr, dirErr); err != nil {
		return err
	}

	// If this process was started with Ctrl-C ignored, the child would inherit that.
	_, _, _ = setConsoleCtrlHandler.Call(0, 0)

	const flags = windows.CREATE_SUSPENDED | windows.CREATE_UNICODE_ENVIRONMENT | windows.EXTENDED_STARTUPINFO_PRESENT
	var child windows.ProcessInformation
	env := environmentBlock(cmd.Environ())
	if err := windows.CreateProcess(path, line, nil, nil, false, flags, env, dir, &startup.StartupInfo, &child); err != nil {
		return err
	}
	defer windows.CloseHandle(child.Process)
	defer windows.CloseHandle(child.Thread)

	if cmd.Process, err = os.FindProcess(int(child.ProcessId)); err != nil {
		return errors.Join(err, windows.TerminateProcess(child.Process, killedCode))
	}
	return nil
}

// environmentBlock sorts env by name and encodes it for CreateProcess.
func environmentBlock(env []string) *uint16 {
	key := func(v string) string {
		name, _, _ := strings.Cut(v, "=")
		return strings.ToUpper(name)
	}
	slices.SortFunc(env, func(a, b string) int { return cmp.Compare(key(a), key(b)) })
	block := utf16.Encode([]rune(strings.Join(env, "\x00") + "\x00\x00"))
	return &block[0]
}
