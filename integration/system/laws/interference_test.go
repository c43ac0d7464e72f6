package laws

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"testing"
)

// A difference is something that clients got in a plain run, and not in the run with the addition.
type difference struct {
	kind, subject string
	detail        string
}

// repetitions is the number of further pairs of runs in which a difference must appear.
const repetitions = 3

// interference checks the law of no interference. Timing may decide a result in a way that racesForRoom does not know,
// so a difference counts only if all plain runs agree, and all others do.
func interference(t *testing.T, p plan, without, with *run) *violation {
	lasting := differences(p, without, with)
	for i := 0; i < repetitions && len(lasting) > 0; i++ {
		t.Logf("repeating the runs, because of %v", lasting)
		without = execute(t, p.withoutAddition(), without.patience)
		with = execute(t, p, with.patience)
		if found := cmp.Or(without.violation, with.violation); found != nil {
			return found
		}

		again := differences(p, without, with)
		lasting = slices.DeleteFunc(lasting, func(d difference) bool {
			return !slices.ContainsFunc(again, func(e difference) bool { return e.kind == d.kind && e.subject == d.subject })
		})
	}

	if len(lasting) == 0 {
		return nil
	}
	return lasting[0].violation(p)
}

func (d difference) violation(p plan) *violation {
	return broken(noInterference, d.kind, "with the added %s, %s %s", p.addition, d.subject, d.detail)
}

// differences compares the outcomes of the plain steps, and the messages that each destination had at rest.
// It ends where the plain run begins to depend on timing.
func differences(p plan, without, with *run) (all []difference) {
	for _, s := range p.steps {
		if s.id > without.raceFrom {
			break
		}

		before, taken := without.outcomes[s]
		after := with.outcomes[s]
		if !taken || before.answer == after.answer || before.answer == unknown || after.answer == unknown {
			continue
		}

		subject := "`" + s.command + "`"
		detail := fmt.Sprintf("is %s (%v), and otherwise %s", after.answer, after.err, before.answer)
		if after.answer == refused {
			all = append(all, difference{"a new refusal", subject, detail})
		} else if p.addition == viewer {
			all = append(all, difference{"another outcome", subject, detail})
		}
	}

	if without.raceFrom != forever {
		return all
	}
	for _, subject := range missing(without, with) {
		all = append(all, difference{"a new loss", subject, "is missing"})
	}
	if p.addition == viewer {
		for _, subject := range missing(with, without) {
			all = append(all, difference{"another outcome", subject, "is new"})
		}
	}
	return all
}

// missing lists the messages that one run had at rest, and another did not.
func missing(one, other *run) (all []string) {
	for _, subject := range slices.Sorted(maps.Keys(one.atRest)) {
		if !other.atRest[subject] {
			all = append(all, subject)
		}
	}
	return all
}

// takeStock records what each queue has delivered or holds. It takes nothing from the queues, because
// room in one of them would set shovels, routes and dead letters going again.
func (r *run) takeStock() error {
	r.atRest = map[string]bool{}
	for _, got := range r.journal.snapshot().deliveries {
		if d := r.destination(got.from); d != nil && d.kind != sessionKind && got.disposition == accept {
			r.atRest[got.body+" in "+got.from] = true
		}
	}

	backlogs, err := r.backlogs()
	if err != nil {
		return err
	}

	found := map[string]int{}
	for cursor := ""; ; {
		var page struct {
			Cursor   string
			Messages []struct {
				Name, Payload string
				Groups        []struct{ Kind, Name, State string }
			}
		}

		if err := r.get("find/%2F?text=m&count=500&cursor="+url.QueryEscape(cursor), &page); err != nil {
			return err
		}

		for _, m := range page.Messages {
			for _, g := range m.Groups {
				if (g.Kind != "queue" && g.Kind != "share") || g.State == "settled" {
					continue
				}
				r.atRest[m.Payload+" in the group "+g.Name+" of "+m.Name] = true

				// A queue's count drops with an acknowledgement, but a search sees that only once it is stored.
				found[g.Name]++
				if b, isListed := backlogs[g.Name]; isListed && found[g.Name] > b.size() {
					return fmt.Errorf("a search finds more messages in %s than its listing has: %v", g.Name, b)
				}
			}
		}

		if page.Cursor == "" {
			return nil
		}
		cursor = page.Cursor
	}
}
