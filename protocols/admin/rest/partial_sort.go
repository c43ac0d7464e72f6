package rest

import (
	"math/rand/v2"
	"slices"
)

// SortRange reorders rows so that rows[from:to] holds what it would hold after a complete sort. For a short range, that
// takes linear time. The range may reach past the end of rows.
func SortRange[Row any](rows []Row, from, to int, compare func(a, b Row) int) {
	switch {
	case to <= 0 || from >= len(rows):
		return
	case from <= 0 && to >= len(rows):
		slices.SortFunc(rows, compare)
		return
	}

	// Afterwards, rows[:less] precede the pivot, and rows[greater:] follow it.
	pivot := choosePivot(rows, from, to, compare)
	less, greater := 0, len(rows)
	for i := 0; i < greater; {
		switch order := compare(rows[i], pivot); {
		case order < 0:
			rows[i], rows[less] = rows[less], rows[i]
			less++
			i++
		case order > 0:
			greater--
			rows[i], rows[greater] = rows[greater], rows[i]
		default:
			i++
		}
	}

	SortRange(rows[:less], from, to, compare)
	SortRange(rows[greater:], from-greater, to-greater, compare)
}

// choosePivot returns a row that is likely to lie just outside the range, on the side where most rows are. One pass then
// discards most of those.
func choosePivot[Row any](rows []Row, from, to int, compare func(a, b Row) int) Row {
	const samples = 32
	if len(rows) < samples*samples {
		return rows[rand.IntN(len(rows))]
	}

	sample := make([]Row, samples)
	for i := range sample {
		sample[i] = rows[rand.IntN(len(rows))]
	}
	slices.SortFunc(sample, compare)

	at := from*samples/len(rows) - 1
	if from < len(rows)-to {
		at = to*samples/len(rows) + 1
	}
	return sample[min(max(at, 0), samples-1)]
}
