package routing

import "github.com/trivium-mq/trivium/kernel"

func (t *Table) putCollector(topic *Topic) {
	if topic.CollectsFilter() {
		t.collectors = t.collectors.put(&filterGrammar, topic.Collector.Filter, topic.Name, topic)
	}
}

func (t *Table) dropCollector(topic *Topic) {
	if topic.CollectsFilter() {
		t.collectors = t.collectors.delete(&filterGrammar, topic.Collector.Filter, topic.Name)
	}
}

// addCollectors adds the collectors whose filter is exactly name, and whose kernel.Feed has a kind.
func (t *Table) addCollectors(m *Match, name string, kind kernel.TopicKind) {
	t.collectors.exact(&filterGrammar, name).Each(func(topic *Topic) {
		if topic.Collector.Kind == kind {
			m.addTopic(topic)
		}
	})
}

// hasCollectors reports whether a collector gets what is written to the plain topic of a name.
func (t *Table) hasCollectors(name string) (found bool) {
	t.collectors.exact(&filterGrammar, name).Each(func(topic *Topic) {
		found = found || topic.Collector.Kind != kernel.Filter
	})
	return found
}
