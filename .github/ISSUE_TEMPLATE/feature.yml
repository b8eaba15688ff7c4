name: Feature request
description: Suggest a feature or an improvement.
body:
  - type: textarea
    id: goal
    attributes:
      label: Use case
      description: What are you trying to do, and how do you do it today?
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: Proposal
