package config

import (
	"fmt"

	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/objectstore/s3"
)

// ObjectStore locates an S3 bucket. Credentials are not settings, so that no output can show them.
type ObjectStore struct {
	Bucket    string `key:"bucket" about:"''name'' of an existing S3 bucket, the same on all nodes; credentials come from the usual AWS sources; empty = no object store"`
	Prefix    string `key:"prefix" about:"''folder'' in the bucket for all objects"`
	Endpoint  string `key:"endpoint" about:"''URL'' of an S3-compatible server; empty = Amazon S3"`
	Region    string `key:"region" about:"''region'' of the bucket; empty = AWS_REGION, or ask the server"`
	PathStyle bool   `key:"path_style" default:"false" about:"always name the bucket in the URL's path; otherwise Amazon, Google and Alibaba get it in the host name, and other servers in the path"`
	CAFile    string `key:"ca_file" about:"PEM ''file'' with the certificate authorities of the endpoint; empty = those of the system"`
}

// Enabled reports whether a bucket is configured.
func (o *ObjectStore) Enabled() bool { return o.Bucket != "" }

// Open returns a client for the bucket, or nil if none is configured. It sends no request.
func (o *ObjectStore) Open() (objectstore.Store, error) {
	if !o.Enabled() {
		return nil, nil
	}
	store, err := s3.New(s3.Config(*o))
	if err != nil {
		return nil, fmt.Errorf("object_store: %w", err)
	}
	return store, nil
}

func (o *ObjectStore) check(p *problems) {
	if o.Endpoint != "" {
		if _, err := s3.ParseEndpoint(o.Endpoint); err != nil {
			p.add("object_store.endpoint", "%v", err)
			o.Endpoint = "" // the invalid URL may hold a password, which no output must show
			return
		}
	}
	if o.Enabled() && o.CAFile != "" {
		if _, err := s3.New(s3.Config(*o)); err != nil {
			p.add("object_store.ca_file", "%v", err)
		}
	}
}
