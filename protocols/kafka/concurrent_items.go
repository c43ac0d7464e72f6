package kafka

import "golang.org/x/sync/errgroup"

// concurrentItems is how many topics, partitions or groups of one request are worked on at a time.
const concurrentItems = 64

// mapItems returns the answer to each item of a request, in the order of the items. Each answer may wait for a commit or
// for another node, so they are made concurrently. An item that repeats the key of an earlier one is answered after all
// the others, and so sees their effects.
func mapItems[Item any, Key comparable, Answer any](items []Item, key func(*Item) Key, answer func(*Item) Answer) []Answer {
	if len(items) == 1 {
		return []Answer{answer(&items[0])}
	}

	answers := make([]Answer, len(items))
	seen := make(map[Key]bool, len(items))
	var repeats []int
	var work errgroup.Group
	work.SetLimit(concurrentItems)
	for i := range items {
		k := key(&items[i])
		if seen[k] {
			repeats = append(repeats, i)
			continue
		}

		seen[k] = true
		work.Go(func() error {
			answers[i] = answer(&items[i])
			return nil
		})
	}
	_ = work.Wait() // errors are in the answers

	for _, i := range repeats {
		answers[i] = answer(&items[i])
	}
	return answers
}

// itself is the key of an item that is only a name.
func itself(name *string) string { return *name }
