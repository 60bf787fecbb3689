//go:build unix

package domainjoin

func systemNetSetup() NetSetup { return nil }
