//go:build unix

package ports

// SystemFirewall returns nil, because only Windows has a WindowsFirewall.
func SystemFirewall() WindowsFirewall { return nil }
