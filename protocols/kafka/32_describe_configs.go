package kafka

import (
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// DescribeConfigs, versions 0-4.
//
// v1: sources and synonyms (KIP-226)
// v3: types and documentation (KIP-569)
//
// Topics report Kafka's full list of configs with their effective values, because tools fail if a config is missing.
// Brokers report the configs that clients are known to ask for.

func (c *conn) handleDescribeConfigs(req *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
	for i := range req.Resources {
		q := &req.Resources[i]
		out := kmsg.NewDescribeConfigsResponseResource()
		out.ResourceType, out.ResourceName = q.ResourceType, q.ResourceName
		settings, code, text := c.settingsOf(q)
		out.ErrorCode, out.ErrorMessage = code, optional(text)

		for _, s := range settings {
			if len(q.ConfigNames) == 0 || slices.Contains(q.ConfigNames, s.name) {
				config := s.describe(req.IncludeSynonyms)
				if req.IncludeDocumentation {
					config.Documentation = optional(settingDocs[s.name])
				}
				out.Configs = append(out.Configs, config)
			}
		}
		resp.Resources = append(resp.Resources, out)
	}
}

// settingDocs documents the topic configs whose meaning differs from that in Kafka.
var settingDocs = map[string]string{
	"remote.storage.enable": "Has no effect. A segment holds records of many topics, so the broker setting tiered_storage.enabled " +
		"decides for all topics. Compacted topics stay local.",
	"remote.log.copy.disable":      "Has no effect; see remote.storage.enable.",
	"remote.log.delete.on.disable": "Has no effect; see remote.storage.enable.",
	"local.retention.ms": "With tiered storage, how long uploaded records also stay on the brokers' disks; -2 is the broker setting " +
		"tiered_storage.local_retention and -1 is no limit. " +
		"A segment stays while any of its topics keeps it, unless the disk fills up.",
	"local.retention.bytes": "With tiered storage, the size of a partition beyond which its uploaded records need not stay on the brokers' " +
		"disks; -2 and -1 are no limit. A segment stays while any of its topics keeps it, unless the disk fills up.",
}

func (c *conn) settingsOf(q *kmsg.DescribeConfigsRequestResource) (s []setting, code int16, text string) {
	switch q.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		t, code := c.topicFor(kernel.OpDescribeConfigs, false, kernel.TopicID{}, q.ResourceName)
		if code != 0 {
			return nil, code, "topic does not exist or is not accessible"
		}
		return topicSettings(c.srv, t, c.client.topics.DescribeRetention(t)), 0, ""
	case kmsg.ConfigResourceTypeGroupConfig:
		return c.groupSettings(q.ResourceName)
	case kmsg.ConfigResourceTypeBroker:
		if c.client.access.AllowMonitor(kernel.OpDescribeConfigs) != nil {
			return nil, kerr.ClusterAuthorizationFailed.Code, "describing broker configs requires DescribeConfigs on the cluster, or the monitoring tag"
		}
		if q.ResourceName == "" { // the cluster's dynamic defaults: none are set
			return nil, 0, ""
		}
		if q.ResourceName != strconv.Itoa(int(c.srv.cfg.NodeID)) {
			return nil, kerr.InvalidRequest.Code, "broker ID does not match this broker"
		}
		return brokerSettings(c), 0, ""
	default:
		return nil, kerr.InvalidRequest.Code, "only topic, group and broker configs are supported"
	}
}

func (s *setting) describe(synonyms bool) kmsg.DescribeConfigsResponseResourceConfig {
	out := kmsg.NewDescribeConfigsResponseResourceConfig()
	out.Name = s.name
	out.Value = &s.value
	out.Source = s.source
	out.ConfigType = s.kind
	out.ReadOnly, out.IsDefault = s.readOnly, s.source == kmsg.ConfigSourceDefaultConfig
	if !synonyms {
		return out
	}

	add := func(s *setting) {
		syn := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
		syn.Name = s.name
		syn.Value = &s.value
		syn.Source = s.source
		out.ConfigSynonyms = append(out.ConfigSynonyms, syn)
	}

	if !out.IsDefault || s.inherited == nil {
		add(s)
	}
	if s.inherited != nil {
		add(s.inherited)
	}
	return out
}
