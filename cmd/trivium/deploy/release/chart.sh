#!/bin/sh
# Copies the Helm chart to bin/chart, with the version $1 and the image repository $2.
set -eu

chart=cmd/trivium/deploy/helm/trivium
tag=$(echo "$1" | tr + _) # the version of a snapshot has a +, which an image tag cannot have

rm -rf bin/chart
mkdir -p bin
cp -R $chart bin/chart
sed "s/^version: .*/version: $1/; s/^appVersion: .*/appVersion: $tag/" $chart/Chart.yaml >bin/chart/Chart.yaml
sed "s|^  repository: .*|  repository: $2|" $chart/values.yaml >bin/chart/values.yaml
