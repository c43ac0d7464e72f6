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
  logo: assets/logo.svg
  favicon: assets/logo.svg
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: custom
      accent: custom
      toggle:
        icon: material/weather-night
        name: Switch to dark mode
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: custom
      accent: custom
      toggle:
        icon: material/weather-sunny
        name: Switch to light mode
  features: [content.code.copy, navigation.footer, navigation.tabs, navigation.sections, search.highlight, search.suggest]

# hooks.py adds these files and the logo.
extra_css: [assets/site.css]
extra_javascript: [assets/site.js]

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
