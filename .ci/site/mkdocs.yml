# The site that `make docs` builds. hooks.py takes its navigation from docs/README.md.
site_name: Trivium
repo_url: https://github.com/trivium-mq/trivium
edit_uri: edit/main/docs/
docs_dir: ../../docs
site_dir: ../../bin/site
use_directory_urls: false
hooks: [hooks.py]

theme:
  name: material
  font: false
  features: [content.code.copy, navigation.sections, search.highlight, search.suggest]

# offline lets the search work without a web server.
plugins: [search, offline]

# These make Python-Markdown read lists, code and headings as GitHub does.
markdown_extensions:
  - tables
  - mdx_breakless_lists
  - mdx_truly_sane_lists
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

strict: true
validation:
  absolute_links: warn
  anchors: warn
  unrecognized_links: warn
