// Package version defines the cluster version: the one number that selects the commands, fields,
// behaviour and formats that a cluster may use, on disk and between its nodes.
//
// A release supports a range of cluster versions. It writes only what the current cluster
// version allows, so the previous release can read it until an operator raises that version.
// docs/internals/changing-a-format.md explains how to add a version.
package version

import (
	"errors"
	"fmt"
)

// Number is a cluster version. 0 means none.
type Number uint32

// The cluster versions.
const (
	V1 Number = 1 // the formats of commit 98104231
	V2 Number = 2 // the formats of commit 9221c942
	V3 Number = 3 // the rules that `trivium status` lists until an upgrade from V2 is finalized
)

// Oldest is the lowest cluster version that this program can run at.
const Oldest = V1

// Latest is the highest cluster version that this program can run at, and that of a new cluster.
const Latest = V3

// releases names the first release that supports each version.
var releases = map[Number]string{
	V1: "0.1.0",
	V2: "0.1.0",
	V3: "0.1.0",
}

// Release returns the first release that supports n, such as "0.1.0". It returns "" if n is
// later than Latest.
func (n Number) Release() string { return releases[n] }

// Range is the cluster versions that a program supports, including both ends.
type Range struct{ Min, Max Number }

// Supported returns this program's range.
func Supported() Range { return Range{Oldest, Latest} }

// String returns "1" or "1 to 2".
func (r Range) String() string {
	if r.Min == r.Max {
		return fmt.Sprint(r.Min)
	}
	return fmt.Sprintf("%d to %d", r.Min, r.Max)
}

// ErrUnsupported matches the errors of Range.Check.
var ErrUnsupported = errors.New("unsupported cluster version")

// Check returns an error that says what to install, unless r contains n. program names the one
// that supports r, such as "node 2". release is the first release that supports n, if the writer of n
// has named it.
func (r Range) Check(program string, n Number, release string) error {
	if n >= r.Min && n <= r.Max {
		return nil
	}

	advice := fmt.Sprintf("install a release that supports cluster version %d", n)
	if release != "" {
		advice += fmt.Sprintf(", such as Trivium %.32s", release)
	}
	if n < r.Min {
		advice += ", and upgrade one release at a time, with `trivium cluster finalize` after each"
	}
	return fmt.Errorf("%w %d: %s supports cluster version %v; %s", ErrUnsupported, n, program, r, advice)
}

// Check returns an error unless this program supports cluster version n; see Range.Check.
func Check(n Number, release string) error {
	if known := n.Release(); known != "" {
		release = known
	}
	return Supported().Check("this program", n, release)
}
