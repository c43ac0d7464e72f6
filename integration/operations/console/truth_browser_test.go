package console

import "testing"

// TestBrowserKeepsAddressesAndReportsStalePages visits every page; see integration/support/clients/console_truth.js.
func TestBrowserKeepsAddressesAndReportsStalePages(t *testing.T) {
	onOneNodeAndWithOneHung(t, "console_truth.js")
}
