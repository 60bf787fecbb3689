package com

// COM is initialized per thread, so Connect locks its goroutine to one. COM objects are reference
// counted. To spare callers from releasing each one, the apartment records every object that it
// hands out, and releases them all in Close.

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/go-ole/go-ole"
	"github.com/go-ole/go-ole/oleutil"
)

// apartment owns the COM objects of one thread.
type apartment struct{ objects []*ole.IDispatch }

// Connect initializes COM. Only the calling goroutine may use and close the result.
func Connect() (Apartment, error) {
	const alreadyInitialized HRESULT = 1 // S_FALSE
	runtime.LockOSThread()
	err := codeOf(ole.CoInitializeEx(0, ole.COINIT_MULTITHREADED))
	if err != nil && !errors.Is(err, alreadyInitialized) {
		runtime.UnlockOSThread()
		return nil, fmt.Errorf("initialize COM: %w", err)
	}
	return new(apartment), nil
}

func (a *apartment) Close() {
	for _, o := range slices.Backward(a.objects) {
		o.Release()
	}
	ole.CoUninitialize()
	runtime.UnlockOSThread()
}

func (a *apartment) Create(progID string) (Object, error) {
	class, err := ole.CLSIDFromProgID(progID)
	if err != nil {
		return nil, codeOf(err)
	}
	unknown, err := ole.CreateInstance(class, ole.IID_IUnknown)
	if err != nil {
		return nil, codeOf(err)
	}
	defer unknown.Release()

	d, err := unknown.QueryInterface(ole.IID_IDispatch)
	if err != nil {
		return nil, codeOf(err)
	}
	return a.own(d), nil
}

func (a *apartment) own(d *ole.IDispatch) Object {
	a.objects = append(a.objects, d)
	return dispatch{a, d}
}

// dispatch is an Object whose members are called by name, through its IDispatch interface.
type dispatch struct {
	owner *apartment
	raw   *ole.IDispatch
}

func (d dispatch) Invoke(kind Kind, name string, args ...any) (any, error) {
	// go-ole needs its own type for arguments that are objects.
	args = slices.Clone(args)
	for i, arg := range args {
		if o, ok := arg.(dispatch); ok {
			args[i] = o.raw
		}
	}

	v, err := d.raw.InvokeWithOptionalArgs(name, int16(kind), args)
	if err != nil {
		return nil, codeOf(err)
	}
	return d.owner.take(v), nil
}

// take converts a VARIANT to a Go value, and frees or takes ownership of its content.
func (a *apartment) take(v *ole.VARIANT) any {
	switch {
	case v.VT&ole.VT_ARRAY != 0:
		defer v.Clear()
		return Array{} // the elements are not converted
	case v.VT != ole.VT_DISPATCH:
		defer v.Clear()
		return v.Value()
	case v.ToIDispatch() == nil:
		return nil
	}
	return a.own(v.ToIDispatch())
}

// Items enumerates a collection of objects. Like Value and as, it records a failure in c.Err.
func (c *Calls) Items(collection Object) (items []Object) {
	count := Value[int32](c, collection, "Count")
	d := as[dispatch](c, "enumerate", collection)
	if c.Err != nil {
		return nil
	}

	err := oleutil.ForEach(d.raw, func(v *ole.VARIANT) error {
		items = append(items, as[Object](c, "item", d.owner.take(v)))
		return c.Err
	})
	if err == nil && len(items) < int(count) { // ForEach treats an error as the end of the collection
		err = fmt.Errorf("got %d of %d items", len(items), count)
	}
	if err != nil {
		c.fail("enumerate", codeOf(err))
	}
	return items
}

// codeOf converts an error of go-ole to an HRESULT. When a method or property fails, the outer code
// is only the generic DISP_E_EXCEPTION, and the real one is in the attached EXCEPINFO.
func codeOf(err error) error {
	failure, ok := errors.AsType[*ole.OleError](err)
	if !ok {
		return err
	}

	info, hasInfo := errors.AsType[ole.EXCEPINFO](failure.SubError())
	if !hasInfo || info.SCODE() == 0 {
		return HRESULT(failure.Code())
	}
	if strings.HasPrefix(info.Error(), "<nil>") { // how go-ole prints a missing description
		return HRESULT(info.SCODE())
	}
	return fmt.Errorf("%w (%s)", HRESULT(info.SCODE()), strings.TrimSpace(info.Error()))
}
