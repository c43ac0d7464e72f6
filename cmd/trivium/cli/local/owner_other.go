//go:build !unix

package local

func keepOwner(_ string, change func() error) error { return change() }
