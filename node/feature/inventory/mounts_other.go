//go:build !linux

package inventory

func (h host) measure(*Mount) {}
