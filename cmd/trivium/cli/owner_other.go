//go:build !unix

package cli

func keepOwner(_ string, change func() error) error { return change() }
