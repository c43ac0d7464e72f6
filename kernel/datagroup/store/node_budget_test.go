package store

import "testing"

// TestNodeBudget checks that groups with much data share what the smaller ones leave.
func TestNodeBudget(t *testing.T) {
	for _, tt := range []struct{ live, want [3]int64 }{
		{[3]int64{1000, 0, 0}, [3]int64{900, 450, 450}},
		{[3]int64{1000, 1000, 100}, [3]int64{400, 400, 300}},
		{[3]int64{1000, 1000, 1000}, [3]int64{300, 300, 300}},
	} {
		var node NodeBudget
		var groups [3]budget
		var got [3]int64
		for range 2 { // the first round records the usage
			for i := range groups {
				got[i] = node.retention(&groups[i], tt.live[i], 900)
			}
		}

		if got != tt.want {
			t.Errorf("parts of 900 bytes for groups with %v = %v, want %v", tt.live, got, tt.want)
		}
	}
}
