package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ApiVersions, versions 0-4.
//
// v3: flexible request; the response header stays v0 (KIP-511); client software name
// (see deadFollowerNotice) and version (ignored); features (KIP-584)
// v4: a feature may have a minimum of 0 (KIP-1022)
//
// A newer version gets a v0 response with UNSUPPORTED_VERSION and all version ranges,
// so that the client can retry (KIP-511). The request is allowed before
// authentication.

func (c *conn) handleApiVersions(req *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
	if req != nil { // nil if its version is not supported
		c.notice.identify(&c.srv.cfg, req.ClientSoftwareName)
	}

	for key, a := range apis {
		k := kmsg.NewApiVersionsResponseApiKey()
		k.ApiKey = key
		k.MinVersion = a.advertised
		k.MaxVersion = a.max
		resp.ApiKeys = append(resp.ApiKeys, k)
	}

	slices.SortFunc(resp.ApiKeys, func(a, b kmsg.ApiVersionsResponseApiKey) int { return int(a.ApiKey) - int(b.ApiKey) })
	resp.SupportedFeatures = []kmsg.ApiVersionsResponseSupportedFeature{{Name: "share.version", MinVersion: 1, MaxVersion: 1}}
	resp.FinalizedFeatures = []kmsg.ApiVersionsResponseFinalizedFeature{{
		Name:            "share.version",
		MinVersionLevel: 1,
		MaxVersionLevel: 1,
	}}
	resp.SupportedFeatures = append(resp.SupportedFeatures, kmsg.ApiVersionsResponseSupportedFeature{
		Name:       "transaction.version",
		MinVersion: 1,
		MaxVersion: 2,
	})
	resp.FinalizedFeatures = append(resp.FinalizedFeatures, kmsg.ApiVersionsResponseFinalizedFeature{
		Name:            "transaction.version",
		MinVersionLevel: 2,
		MaxVersionLevel: 2,
	})
	resp.SupportedFeatures = append(resp.SupportedFeatures, kmsg.ApiVersionsResponseSupportedFeature{
		Name:       "group.version",
		MinVersion: 1,
		MaxVersion: 1,
	})
	resp.FinalizedFeatures = append(resp.FinalizedFeatures, kmsg.ApiVersionsResponseFinalizedFeature{
		Name:            "group.version",
		MinVersionLevel: 1,
		MaxVersionLevel: 1,
	})
	resp.FinalizedFeaturesEpoch = 0
}

// unsupportedApiVersions responds to a version above the maximum without reading its
// body.
func (c *conn) unsupportedApiVersions(h header) error {
	r, err := c.queue(h)
	if err != nil {
		return err
	}
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.Version, resp.ErrorCode = 0, kerr.UnsupportedVersion.Code
	c.handleApiVersions(nil, resp)
	r.send(resp)
	return nil
}
