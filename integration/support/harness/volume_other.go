//go:build !linux

package harness

import "testing"

// MountVolume skips the test.
func MountVolume(t testing.TB, _, _ string) { t.Skip("needs Linux to mount a volume") }

// FillVolume skips the test.
func FillVolume(t testing.TB, _ string, _ int64) { t.Skip("needs Linux to fill a volume") }
