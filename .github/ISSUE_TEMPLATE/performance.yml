name: Performance problem
description: The broker is slower, or uses more CPU, memory or disk, than you expected.
labels: [performance]
body:
  - type: textarea
    id: load
    attributes:
      label: The load, and what you measured
      description: Protocols, client libraries, numbers of clients, rates and message sizes, with the figure that you got and the one that you expected.
    validations:
      required: true
  - type: input
    id: machines
    attributes:
      label: Version and machines
      description: The output of `trivium version`, and the number of nodes with their cores, memory and kind of disk.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Debug bundle
      description: >-
        Attach the file that `trivium debug bundle` writes under that load. It has the profiles of each node. It has no passwords, keys or message
        content, but it names users, queues and addresses, and this issue is public.
